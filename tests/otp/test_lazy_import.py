"""`import otp` loads a module only when a program uses one of its names."""

import copy
import dataclasses
import pickle
import subprocess
import sys

import msgspec
import pytest

import otp
from otp.core.errors import Problem
from otp.core.reason import REASON_CHARS_MAX
from tests.otp.programs import SECONDS_MAX

GUARD = {"otp", "otp.core", "otp.core.imports", "otp.core.imports.late_imports"}
SLOW = {"dataclasses", "msgspec", "typing"}


def modules_loaded_by(code):
    program = f"import sys\nbefore = set(sys.modules)\n{code}\nprint(*sys.modules.keys() - before)"
    command = [sys.executable, "-c", program]
    return set(subprocess.check_output(command, text=True, timeout=SECONDS_MAX).split())


def test_the_import_loads_only_the_guard_against_mixed_versions():
    loaded = modules_loaded_by("import otp; dir(otp); otp.__version__")

    assert {name for name in loaded if name.startswith("otp")} == GUARD
    assert loaded & SLOW == set()


def test_the_error_of_a_crash_needs_no_slow_import():
    loaded = modules_loaded_by("""
import otp, pickle
error = pickle.loads(pickle.dumps(otp.TaskFailed(task="f", reason=otp.Reason("crash", "why"))))
assert str(error) == "task f failed: crash: why"
assert error.reason == otp.Reason("crash", "why")
""")

    assert loaded & SLOW == set()


@pytest.mark.long
@pytest.mark.parametrize("module", sorted({*otp._MODULE_OF.values(), "aio", "sys"}))
@pytest.mark.sampled(3)
def test_any_public_name_can_be_the_first_that_a_program_uses(module):
    name = next((name for name, home in otp._MODULE_OF.items() if home == module), module)

    assert f"otp.{module}" in modules_loaded_by(f"import otp; otp.{name}")


def test_a_reason_is_encoded_as_other_versions_expect():
    class Struct(msgspec.Struct):
        kind: str
        text: str = ""

    down = otp.Down(1, "a", otp.Reason("normal"))

    assert msgspec.msgpack.encode(down.reason) == msgspec.msgpack.encode(Struct("normal"))
    assert pickle.dumps(down.reason, 0).startswith(b"cotp.core.messages\nReason\n")
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(down), type=otp.Down) == down


def test_a_decoded_reason_is_checked_and_cut():
    long = {"kind": "crash", "text": "x" * (REASON_CHARS_MAX + 1)}

    assert len(msgspec.convert(long, otp.Reason).text) == REASON_CHARS_MAX
    assert msgspec.convert({"kind": "killed"}, otp.Reason) == otp.Reason("killed")
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"kind": "tired"}, otp.Reason)


def test_a_record_is_a_frozen_value():
    reason = otp.Reason("crash", "why")

    assert repr(reason) == "Reason(kind='crash', text='why')"
    assert {reason: 1}[otp.Reason("crash", text="why")] == 1
    assert reason != Problem("crash", "why")
    assert copy.replace(reason, text="") == otp.Reason("crash")
    assert dataclasses.asdict(reason) == {"kind": "crash", "text": "why"}
    with pytest.raises(AttributeError, match="immutable"):
        reason.text = ""
