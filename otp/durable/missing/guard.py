"""Detects missing or replaced data for the process `records`, and owns `durable.json`."""

from __future__ import annotations

import os
import sys
from typing import Any

from msgspec.structs import replace

from otp.core import previous_release
from otp.core.messages import NODE
from otp.core.requests import SeeData
from otp.core.system.disks import OVERLAY_VARIABLE, is_on_overlay
from otp.core.tree import FRONT, DurableConfig
from otp.durable.folder import (
    Layout,
    check_file_system,
    is_empty,
    open_folder,
    refusing_os_errors,
    save_layout,
)
from otp.durable.missing.messages import DataStatus, Hold, no_data
from otp.telemetry.durable_health import DataState
from otp.worker.gen_server import GenServer

NODE_SECONDS = 60.0
"""The time for the reply of the node, which writes a file."""


class DataGuard:
    """Tracks whether the data of one folder is present.

    `layout` is what a new folder would get, until `open` finds one. Methods raise `Stop`.
    """

    def __init__(self, server: GenServer, config: DurableConfig, layout: Layout) -> None:
        self._server = server
        self._config = config
        self._child = server.path.rpartition("/")[0]
        self.layout = replace(layout, is_held=config.protect)
        self.is_open = False
        self.is_new = True
        self.status = DataStatus()
        check_file_system(config)

    def may_open(self) -> bool:
        """Returns whether the folder may be opened without anyone's consent."""
        with refusing_os_errors(self._config):
            return not (is_empty(self._config) and self._hold_without_folder())

    def _hold_without_folder(self) -> Hold:
        if self.needs_overlay_consent:
            return "overlay"
        if self._config.protect:
            return "protect"
        return "other" if self._remembers_data() else ""

    @property
    def needs_overlay_consent(self) -> bool:
        """Looks each time, since a volume may be mounted late."""
        has_consent = self.layout.accepts_overlay or os.environ.get(OVERLAY_VARIABLE)
        return not has_consent and is_on_overlay(self._config.dir)

    def open(self) -> None:
        """Creates the folder if necessary, and locks it."""
        with refusing_os_errors(self._config):
            saved = open_folder(self._config, self._server._process.pause)
        self.layout = saved or self.layout
        self.is_new = saved is None
        self.is_open = True

    def save(self, **changes: Any) -> None:
        with refusing_os_errors(self._config):
            self._save(**changes)

    def try_to_save(self, **changes: Any) -> None:
        """For changes that must not stop a child whose disk is full."""
        try:
            self._save(**changes)
        except OSError as error:
            self._log(f"cannot write to {self._config.dir}: {error.strerror}; check its disk")

    def _save(self, **changes: Any) -> None:
        config = self._config
        layout = replace(self.layout, child=self._child, remember=config.remember, **changes)
        if not config.protect:
            layout = replace(layout, is_held=False)
        if layout != self.layout:
            save_layout(config, layout)
            self.layout = layout
        if self.is_new:
            self.is_new = False
            self._log(f"created the folder {config.dir}")

    def set_missing(self, is_missing: bool) -> None:
        """For a folder that is not open. Its data is not missing if other nodes can refill it."""
        if is_missing:
            self._publish(DataStatus("missing", hold=self._hold_without_folder()))
        else:
            self._publish(DataStatus())

    def compare(self, id: str, *, is_trusted: bool = False) -> None:
        """Compares the data in the folder with what the node remembers."""
        earlier = self._see(id, self.layout.accepted)
        if earlier and is_trusted:
            earlier = self._see(id, earlier)

        state: DataState = "present"
        hold: Hold = ""
        if self.needs_overlay_consent:
            state, hold = "held", "overlay"
        elif self.layout.is_held and self._config.protect:
            state, hold = "held", "protect"
        elif earlier:
            state, hold = "other", "other"

        # The shards read this from the folder. They start later, so no call comes before it.
        for_shards = "" if hold == "protect" else hold
        if for_shards != self.layout.hold:
            self.save(hold=for_shards)
        is_accepted = state == "present" and self.layout.accepted is not None
        self._publish(DataStatus(state, id, is_accepted, earlier, hold))

    def release(self) -> None:
        """Lets the shards of a held folder run calls."""
        self.save(is_held=False)
        self.compare(self.status.id)

    def accept(self) -> None:
        """The folder saves this too, in case the node cannot write to its state folder."""
        id = self.status.id
        earlier = self.status.earlier or self.layout.accepted or 0
        if self.layout.is_held or self.layout.hold:
            accepts_overlay = self.layout.accepts_overlay or self.layout.hold == "overlay"
            self.save(is_held=False, hold="", accepts_overlay=accepts_overlay, accepted=earlier)
        else:
            self.try_to_save(accepted=earlier)
        self._see(id, earlier)
        self._publish(DataStatus("present", id, is_accepted=True))

    def _see(self, id: str, replaces: int | None) -> int:
        request = SeeData(self._server.path, id, replaces)
        return self._server.call(NODE, request, timeout=NODE_SECONDS) if id else 0

    def _remembers_data(self) -> bool:
        request = SeeData(self._server.path, "", None)
        try:
            return bool(self._server.call(NODE, request, timeout=NODE_SECONDS))
        except previous_release.EMPTY_DATA_ID:  # `compare` holds the folder instead
            return False

    def _publish(self, status: DataStatus) -> None:
        if status.hold not in ("", self.status.hold):
            self._log(f"folder {self._config.dir}: {no_data(self._child, status.hold)}")
        self.status = status
        self._server.cast(f"{self._child}/{FRONT}", status)

    def _log(self, text: str) -> None:
        print(f"{self._child}: {text}", file=sys.stderr)
