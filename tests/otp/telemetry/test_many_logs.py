"""Reading among many log files takes little work for each, and survives their rotation."""

from __future__ import annotations

import itertools
import json
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import msgspec
import pytest

from otp.core.node_files.log_names import LogLink
from otp.telemetry import log_files
from otp.telemetry.log_files import find_logs, last_lines


def write(folder: Path, path: str, texts: str) -> None:
    """Writes one line for each letter."""
    fields = {"at": 1.0, "node": "n", "path": path, "stream": "stdout"}
    lines = (json.dumps(fields | {"line": text}, separators=(",", ":")) for text in texts)
    (folder / f"{path}.log").write_text("".join(f"{line}\n" for line in lines))


@contextmanager
def rotating(folder: Path, path: str, step: int, new: str | None) -> Iterator[None]:
    """Rotates a log after a step of the reader: a listing, or the opening of a file."""
    steps = itertools.count()

    def counted(function: Callable[..., object]) -> Callable[..., object]:
        def call(*arguments, **options):
            result = function(*arguments, **options)
            if next(steps) == step:
                (folder / f"{path}.log").rename(folder / f"{path}.log.1")
                if new is not None:
                    write(folder, path, new)
            return result

        return call

    with (
        patch.object(os, "listdir", counted(os.listdir)),
        patch.object(log_files, "open_regular", counted(log_files.open_regular)),
    ):
        yield
    assert next(steps) > step


def test_finding_logs_takes_one_listing_and_one_line_of_each(tmp_path: Path) -> None:
    for path in "abc":
        write(tmp_path, path, "12345")
    (tmp_path / "raw.log").touch()
    (tmp_path / "raw.link").write_bytes(msgspec.json.encode(LogLink("raw", "raw.log", "raw")))
    with (
        patch.object(os, "listdir", wraps=os.listdir) as listdir,
        patch.object(log_files, "decode", wraps=log_files.decode) as decode,
    ):
        assert [*find_logs(str(tmp_path))] == ["a", "b", "c", "raw"]
    assert (listdir.call_count, decode.call_count) == (1, 3)


@pytest.mark.parametrize("new", [None, "", "3"])
@pytest.mark.parametrize("step", range(5))
def test_a_log_is_found_whenever_it_is_rotated(tmp_path: Path, step, new) -> None:
    write(tmp_path, "a", "0")
    write(tmp_path, "b", "12")
    with rotating(tmp_path, "b", step, new):
        assert find_logs(str(tmp_path)) == {"a": "a.log", "b": "b.log"}


@pytest.mark.parametrize("new", [None, "", "3"])
@pytest.mark.parametrize("step", range(3))
def test_a_log_that_is_rotated_while_another_is_read_is_complete(tmp_path: Path, step, new) -> None:
    write(tmp_path, "a", "0")
    write(tmp_path, "b", "12")
    with rotating(tmp_path, "b", step, new):
        lines = last_lines(str(tmp_path), ["a.log", "b.log"], 9)
    assert "".join(line.line for line in lines) == "012" + (new or "")
