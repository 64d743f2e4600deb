"""`lines_since` streams the lines that `last_lines` would hold in memory."""

import os
import random
import sys
import time

import msgspec
import pytest

from otp.core.node_files.log_names import HEADER, LogLink
from otp.telemetry import log_files, log_period
from otp.telemetry.log_daemons import syslog_prefix
from otp.telemetry.log_format import as_text, json_line, json_prefix, time_in

AT = 1_800_000_000


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch):
    monkeypatch.setattr(log_period, "HELD_BYTES", 1000)
    monkeypatch.setattr(log_period, "BLOCK_BYTES_MIN", 300)


def encoded(format, path, at, text):
    if format == "json":
        return json_line(json_prefix(at, "n", path, "stdout"), text)
    if format == "text":
        return as_text(at, "stdout", f"{text}\n".encode())
    clock = time.strftime("%d/%b/%Y:%H:%M:%S +0000", time.gmtime(at))
    return f"::1 - - [{clock}] {text}\n".encode()


def write_log(folder, id, format, chunks):
    """Writes a file for each chunk, the oldest first. Returns the name for readers."""
    for age, chunk in enumerate(reversed(chunks)):
        header = f"{HEADER}root/{id}\n".encode() if format == "text" else b""
        file = folder / f"root@{id}.log{f'.{age}' if age else ''}"
        file.write_bytes(header + chunk)
        os.utime(file, (AT + 9999, AT + 9999))
    if format != "raw":
        return f"root@{id}.log"
    link = LogLink(f"root/{id}", f"root@{id}.log", "raw", 0, 0)
    (folder / f"root@{id}.link").write_bytes(msgspec.json.encode(link))
    return f"root@{id}.link"


def streamed(folder, names, since):
    return [line for batch in log_period.lines_since(str(folder), names, since) for line in batch]


@pytest.mark.parametrize("seed", range(10))
def test_it_merges_all_formats_as_last_lines_does(tmp_path, seed):
    chance = random.Random(seed)
    texts = ["plain", '{"a": 1}', "größe", "x" * 700, ""]
    names = []
    for number, format in enumerate(("json", "text", "raw")):
        lines = []
        for second in sorted(chance.choices(range(number, 300, 3), k=150)):
            lines.append(encoded(format, f"root/{format}", AT + second, chance.choice(texts)))
            if chance.random() < 0.1:
                lines.append(b"  a line of a stack, or a damaged one\n")
        chunks = [b"".join(lines[start : start + 60]) for start in range(0, len(lines), 60)]
        names.append(write_log(tmp_path, format, format, chunks))
    since = AT + chance.randrange(-10, 290)

    expected = log_files.last_lines(str(tmp_path), names, sys.maxsize, since)

    assert expected
    # An untimed line at the end of a raw file has the time of that file.
    assert [*filter(is_timed, streamed(tmp_path, names, since))] == [*filter(is_timed, expected)]
    assert len(streamed(tmp_path, names, since)) == len(expected)


def is_timed(line):
    return line.at < AT + 9999


@pytest.mark.parametrize("limit", [0, 7, 75, 200])
def test_a_raw_file_without_times_shows_only_its_end(tmp_path, monkeypatch, limit):
    monkeypatch.setattr(log_files, "UNTIMED_MAX", limit)
    name = write_log(tmp_path, "a", "raw", [b"".join(b"%d\n" % n for n in range(1000))])

    texts = [line.line for line in streamed(tmp_path, [name], AT)]

    assert texts == [str(n) for n in range(1000 - limit, 1000)]


def test_a_rotation_during_the_output_changes_nothing(tmp_path):
    lines = [encoded("json", "root/a", AT + n, str(n)) for n in range(400)]
    name = write_log(tmp_path, "a", "json", [b"".join(lines[:200]), b"".join(lines[200:])])
    batches = log_period.lines_since(str(tmp_path), [name], AT)
    first = next(batches)

    (tmp_path / name).replace(tmp_path / f"{name}.1")
    rest = [*batches]

    assert max(map(len, rest)) < 40
    assert [line.line for batch in (first, *rest) for line in batch] == [*map(str, range(400))]


def test_months_do_not_depend_on_the_locale(monkeypatch):
    monkeypatch.setattr(time, "strftime", lambda *_: "janv.")

    assert syslog_prefix(AT, "root/web", "stdout").startswith(b"<30>Jan 1")
    assert time_in(b"::1 - - [15/Jan/2027:09:00:00 +0100] GET") == AT
