"""Payloads that are loaded in the zygote, and those that are left to the child."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

import otp
from otp.core import pickling
from otp.core.protocol.frames import CALL, MSGPACK
from otp.spec import encode
from otp.zygote import child


class Ask(otp.Request[int], frozen=True):
    n: int


class Server(otp.GenServer):
    def __init__(self, start: int = 0) -> None:
        self.start = start

    def handle_call(self, request: Ask, sender: otp.From[int]) -> int:
        return request.n


@pytest.fixture(autouse=True)
def fresh(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(child, "_payloads", {})


def test_a_preloaded_payload_is_loaded_once() -> None:
    payload = encode.payload(Server, {"start": 3})
    child.preload(payload)
    made = child.get_payload(payload)
    assert made is child.get_payload(payload)
    assert (made.start, made.args) == (Server, {"start": 3})
    assert made.decoders is not None
    assert made.decoders[CALL](MSGPACK, b"\x82\xa4type\xa3Ask\xa1n\x07") == Ask(7)


def test_other_payloads_are_loaded_in_the_child() -> None:
    payload = encode.payload(Server, {})
    assert child.get_payload(payload) is not child.get_payload(payload)


def test_a_function_has_no_decoders() -> None:
    assert child.get_payload(encode.payload(print, {})).decoders is None


@pytest.mark.long
def test_a_payload_that_needs_an_import_is_not_preloaded(tmp_path: Path) -> None:
    (tmp_path / "starts_a_thread.py").write_text(
        "import threading\nthreading.Thread(target=threading.Event().wait, daemon=True).start()\n"
        "class Server: pass\n"
    )
    script = (
        "import sys, os\n"
        f"sys.path.insert(0, {str(tmp_path)!r})\n"
        "from otp.core import pickling\nfrom otp.zygote import child\n"
        "by_name = pickling.dumps(('starts_a_thread:Server', {}, None))\n"
        "child.preload(by_name)\n"
        "child.preload(b'cstarts_a_thread\\nServer\\n.')\n"
        "child.preload(b\"cimportlib\\nimport_module\\n(S'starts_a_thread'\\ntR.\")\n"
        "assert 'starts_a_thread' not in sys.modules\n"
        "assert len(os.listdir('/proc/self/task')) == 1\n"
        "child.get_payload(by_name)\n"
        "assert 'starts_a_thread' in sys.modules\n"
    )
    command = [sys.executable, "-c", script]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=30)
    assert done.returncode == 0, done.stderr


def test_an_error_in_a_payload_is_raised_in_the_child() -> None:
    broken = pickling.dumps(("otp.nothing:Server", {}, None))
    child.preload(broken)
    child.preload(b"no pickle at all")
    with pytest.raises(LookupError, match=r"otp\.nothing"):
        child.get_payload(broken)


def test_the_oldest_payload_is_removed_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(child, "PAYLOADS_MAX", 2)
    payloads = [encode.payload(Server, {"start": n}) for n in range(3)]
    for payload in payloads:
        child.preload(payload)
    first = child.get_payload(payloads[0])
    assert first is not child.get_payload(payloads[0])
    assert child.get_payload(payloads[2]) is child.get_payload(payloads[2])
