"""Decides where `ballot serve` keeps its working keys.

A `key_dir` that the administrator has set is never changed. One that an earlier start has chosen
may be the state folder of another user or computer after a move, so it can be replaced.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from ballot.cluster.embedded import default_run_dir
from ballot.cluster.node import ClusterError
from ballot.web.secret.key_folder import KeyFolder, place_problem
from otp.core.system.files import make_folder, write_file

KEY_DIR_WITHOUT_HOME: Final = Path("/var/lib/ballot-keys")
DEFAULTS_FILE: Final = "keys.defaults"
"""In the server's folder: the places that its starts have chosen, one on each line."""


def choose_key_dir(folder: Path, saved: str | None) -> Path:
    """Returns the place for working keys, and creates it if that is possible. Raises OSError.

    With a place that cannot be used, the server starts, but seals no secret vote.
    """
    chosen_before, own = _chosen_before(folder), _own_default()
    if not saved:
        places = [own]
    elif Path(saved) not in chosen_before:
        places = [Path(saved)]
    else:  # the saved one first: a terminal and a service can differ in their environment
        places = [Path(saved), own]
    with_keys = [each for each in places if KeyFolder(each, folder).has_keys()]
    if len(places) > 1 and not with_keys and not os.path.exists(places[0].parent):
        places = [own]
    places = with_keys or places

    place = next((each for each in places if _is_made(each, folder)), places[0])
    if place not in chosen_before and not (saved and place == Path(saved)):
        lines = [bytes(each) + b"\n" for each in (*chosen_before, place)]
        write_file(folder / DEFAULTS_FILE, b"".join(lines))  # before node.yaml names it
    return place


def default_places(folder: Path) -> list[Path]:
    """Returns the places in which a server may have kept keys without being told to."""
    return [*dict.fromkeys([*_chosen_before(folder), _own_default()])]


def _chosen_before(folder: Path) -> list[Path]:
    with suppress(FileNotFoundError):
        lines = (folder / DEFAULTS_FILE).read_bytes().splitlines()
        return [Path(os.fsdecode(line)) for line in lines if line]
    return []


def _own_default() -> Path:
    try:
        return default_run_dir("keys").absolute()
    except ClusterError:
        return KEY_DIR_WITHOUT_HOME


def _is_made(place: Path, folder: Path) -> bool:
    if not place_problem(place, folder):
        with suppress(OSError):
            make_folder(place)
            return True
    return False
