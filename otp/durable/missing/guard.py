"""Detects missing or replaced data for the process `records`, and owns `durable.json`."""

from __future__ import annotations

import sys
from typing import Any

from msgspec.structs import replace

from otp.core.errors import Undecodable
from otp.core.messages import NODE
from otp.core.requests import SeeData
from otp.core.tree import FRONT, DurableConfig
from otp.durable.folder import Layout, is_empty, open_folder, refusing_os_errors, save_layout
from otp.durable.missing.messages import DataStatus, no_data
from otp.telemetry.durable_health import DATA_REMEDY, OTHER_DATA, DataState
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

    def may_open(self) -> bool:
        """Returns whether the folder may be opened without anyone's consent."""
        with refusing_os_errors(self._config):
            return not (self._config.protect and is_empty(self._config))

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
        self._publish(DataStatus("missing" if is_missing else "present"))

    def compare(self, id: str, *, is_trusted: bool = False) -> None:
        """Compares the data in the folder with what the node remembers."""
        earlier = self._see(id, self.layout.accepted)
        if earlier and is_trusted:
            earlier = self._see(id, earlier)
        state: DataState = "other" if earlier else "present"
        if self.layout.is_held and self._config.protect:
            state = "held"
        is_accepted = state == "present" and self.layout.accepted is not None
        self._publish(DataStatus(state, id, is_accepted, earlier))

    def release(self) -> None:
        """Lets the shards of a held folder run calls."""
        self.save(is_held=False)
        self.compare(self.status.id)

    def accept(self) -> None:
        """Both the folder and the node save this, so that one full disk does not matter."""
        id = self.status.id
        earlier = self.status.earlier or self.layout.accepted or 0
        if self.layout.is_held:
            self.save(is_held=False, accepted=earlier)
        else:
            self.try_to_save(accepted=earlier)
        self._see(id, earlier)
        self._publish(DataStatus("present", id, is_accepted=True))

    def _see(self, id: str, replaces: int | None) -> int:
        request = SeeData(self._server.path, id, replaces)
        try:
            return self._server.call(NODE, request, timeout=NODE_SECONDS) if id else 0
        except Undecodable:  # the node was started before otp was upgraded
            return 0

    def _publish(self, status: DataStatus) -> None:
        if status.state == "missing" != self.status.state:
            self._log(f"folder {self._config.dir}: {no_data(self._child)}")
        elif status.state == "other" != self.status.state:
            self._log(f"warning: {OTHER_DATA}; {DATA_REMEDY.format(self._child)}")
        self.status = status
        self._server.cast(f"{self._child}/{FRONT}", status)

    def _log(self, text: str) -> None:
        print(f"{self._child}: {text}", file=sys.stderr)
