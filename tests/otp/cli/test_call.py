from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

import otp
from otp.cli.call import parse_request
from otp.core.codec import describe, dump
from otp.core.protocol.frames import MSGPACK, SYSTEM
from otp.testing import Start, eventually
from otp.worker import sys as otp_sys
from tests.otp import programs
from tests.otp.actor.actors import Shop
from tests.otp.actor.far_workers import Branch
from tests.otp.counters import Counter
from tests.otp.programs import Command, is_one_line
from tests.support.gate import Gate
from tests.support.shared_node import Grow


@pytest.fixture
def node(home: None, on_shared_node: Grow) -> otp.Node:
    program = otp.ChildSpec("program", command=["sleep", "60"])
    pool = otp.Supervisor("pool", children=[otp.ChildSpec("w1", Counter, name="w")])
    return on_shared_node(otp.Supervisor("root", children=[program, pool]))


def test_a_call_by_any_name(node: otp.Node, otp_main: Command) -> None:
    for times, path in enumerate(["pool/w1", "root/pool/w1", "w", "w@local"]):
        done = otp_main("call", path, "Add", "n=5")
        assert (done.returncode, done.stdout, done.stderr) == (0, f"{7 * times + 5}\n", "")
        done = otp_main("call", path, '{"type": "Add", "n": 2}', "--json")
        assert done.stdout == f"{7 * times + 7}\n"


def test_an_answer_without_json(node: otp.Node, otp_main: Command) -> None:
    answer = json.loads(otp_main("call", "w", "Odd").stdout)
    assert answer == {"a": "<class 'object'>", "b": [1, None]}


def test_system_requests(node: otp.Node, otp_main: Command) -> None:
    assert otp_main("call", "w", "Add", "n=5").stdout == "5\n"
    assert json.loads(otp_main("call", "w", "otp.sys.GetState").stdout) == {
        "count": 5,
        "waiting": [],
    }
    assert json.loads(otp_main("call", "w", "otp.sys.Statistics").stdout)["path"] == "pool/w1"


def test_call_a_supervisor(node: otp.Node, otp_main: Command) -> None:
    (child,) = json.loads(otp_main("call", "pool", "otp.WhichChildren").stdout)
    assert (child["id"], child["state"]) == ("w1", "running")


WITHOUT_ANSWER = [
    ("w", 2, "the following arguments are required: REQUEST"),
    ("w {", 2, "'{' is neither JSON nor a request such as: Add n=5 (see `otp call --help`)"),
    ("w Sub", 1, "Counter does not accept it (Invalid value 'Sub' - at `$.type`); the mes"),
    ("w Add n=x", 1, "Expected `int`, got `str` - at `$.n`"),
    ("w Add n=-1", 1, "otp call: call w: ValueError: it only counts up"),
    ("wx Add n=1", 1, "no process 'wx'"),
    ("w@there Add n=1", 1, "node there is not connected; the request was not sent"),
    ("program Add n=1", 1, "program is not a server; see `otp ps`"),
    ("w Add n=1 --timeout soon", 2, "'soon' is not a duration"),
]


def test_calls_without_a_reply(node: otp.Node, otp_main: Command) -> None:
    for arguments, code, message in WITHOUT_ANSWER:
        is_one_line(otp_main("call", *arguments.split()), code, message)


# ---------------------------------------------------------------- methods of an actor


@pytest.fixture
def shop(home: None, on_shared_node: Grow) -> otp.Ref[Shop]:
    node = on_shared_node(otp.Supervisor("root", children=[otp.ChildSpec("shop", Shop)]))
    return node.ref(Shop, "shop", timeout=60)


def test_a_method_gets_its_arguments_as_their_annotations_say(
    shop: otp.Ref[Shop], otp_main: Command
) -> None:
    for arguments, printed in [
        ("double n=21", "42"),
        ("echo value=hi", '"hi"'),
        ('price order={"cents":7} at=2027-01-01T00:30:00Z', '{"cents":7}'),
        ("send type=t call=2", "\"('t', (), 2.0, {})\""),
        ("note value=1", "null"),
        ("count end=3", "0\n1\n2"),
    ]:
        done = otp_main("call", "shop", *arguments.split())
        assert (done.returncode, done.stdout, done.stderr) == (0, f"{printed}\n", "")


def test_wrong_calls_of_a_method(shop: otp.Ref[Shop], otp_main: Command) -> None:
    pid = shop.pid()
    for arguments, message in [
        ("triple n=1", "it has no method 'triple'; its methods are ask, ask_in_thread, cached,"),
        ("on_stop", "it has no method 'on_stop'"),
        ("double", "double takes n; it got none"),
        ("double m=1", "double takes n; it got m"),
        ("double n=1 type=t", "double takes n; it got n, type"),
        ("double n=x", "n of double: Expected `int`, got `str`"),
        ("fail key=a", "otp call: call shop: NoEntry: no entry a"),
    ]:
        is_one_line(otp_main("call", "shop", *arguments.split()), 1, message)
    assert shop.pid() == pid


def test_an_exception_in_a_stream_follows_its_items(shop: otp.Ref[Shop], otp_main: Command) -> None:
    done = otp_main("call", "shop", "count", "end=1", "fails=true")
    assert (done.returncode, done.stdout) == (1, "0\n")
    assert done.stderr == "otp call: call shop: NoEntry: no entry item\n"


HIDDEN = """\
from dataclasses import dataclass

import otp


@dataclass
class Item:
    cents: int


class SoldOut(LookupError):
    pass


class Stock(otp.Actor):
    def declared(self) -> Item:
        return Item(1)

    def undeclared(self):
        return Item(2)

    def items(self):
        yield Item(3)
        raise SoldOut("no more")
"""


@pytest.mark.long
def test_results_of_classes_that_the_command_cannot_import(
    home: None, otp_start: Start, otp_main: Command, tmp_path: Path
) -> None:
    (folder := tmp_path / "elsewhere").mkdir()
    programs.write(folder, hidden_py=HIDDEN)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        otp_start(otp.Supervisor("root", children=[otp.ChildSpec("stock", "hidden:Stock")]))
    sys.modules.pop("hidden", None)
    assert otp_main("call", "stock", "declared").stdout == '{"cents":1}\n'
    assert otp_main("call", "stock", "undeclared").stdout == '{"cents":2}\n'
    done = otp_main("call", "stock", "items")
    assert (done.returncode, done.stdout) == (1, '{"cents":3}\n')
    assert done.stderr == "otp call: SoldOut: no more\n"
    assert "hidden" not in sys.modules


@pytest.mark.parametrize(
    ("ending", "code"), [("closed pipe", 1), pytest.param("Ctrl-C", 130, marks=pytest.mark.long)]
)
def test_items_are_printed_as_they_come_and_leaving_closes_the_generator(
    home: None, on_shared_node: Grow, gate: Gate, ending: str, code: int
) -> None:
    node = on_shared_node(otp.Supervisor("root", children=[otp.ChildSpec("shop", Branch)]))
    argument = f"gate={msgspec.json.encode(gate).decode()}"
    with subprocess.Popen(
        programs.otp_command("call", "shop", "ticks", argument, "--timeout", "60"),
        env=programs.environ(PYTHONUNBUFFERED=""),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as command:
        assert command.stdout is not None and command.stderr is not None
        assert command.stdout.readline() == '"first"\n'
        gate.arrived()
        if ending == "Ctrl-C":
            command.send_signal(signal.SIGINT)
        else:
            command.stdout.close()
            gate.open()
        assert (command.wait(programs.SECONDS_MAX), command.stderr.read()) == (code, "")
    eventually(lambda: node.ref(Branch, "shop", timeout=30).notes() == ["closed"])


# ---------------------------------------------------------------- otp shell


def test_code_in_a_shell(node: otp.Node, otp_main: Command) -> None:
    assert otp_main("shell", "-c", "len(node.processes())").stdout == "8\n"
    counts = otp_main("shell", "-c", "node.count_children('pool')", "--json").stdout
    assert json.loads(counts) == {"specs": 1, "active": 1, "supervisors": 0, "workers": 1}
    assert "root/pool/w1" in otp_main("shell", "-c", "ps()").stdout
    for more in ([], ["--json"]):
        is_one_line(otp_main("shell", "-c", "1/0", *more), 1, "ZeroDivisionError: division by zero")
    is_one_line(otp_main("shell", "-c", "node.kill('x')"), 1, "no such process")
    is_one_line(otp_main("shell", "-c", "f("), 1, "the code is incomplete")
    is_one_line(otp_main("shell", "--json"), 2, "--json requires -c EXPRESSION")


@pytest.mark.long
def test_a_prompt_that_reads_from_a_pipe(node: otp.Node) -> None:
    done = subprocess.run(
        programs.otp_command("shell"),
        env=programs.environ(IPYTHONDIR="/nonexistent"),
        input="kill('w')\n",
        capture_output=True,
        text=True,
        timeout=programs.SECONDS_MAX,
        check=False,
    )
    assert done.returncode == 0
    assert "Ctrl-D closes the shell; the node keeps running." in done.stdout + done.stderr
    assert eventually(lambda: node.processes()[-1].restarts) == 1


@pytest.mark.long
def test_an_error_at_a_plain_prompt_is_told_without_what_is_not_installed(
    node: otp.Node, tmp_path: Path
) -> None:
    (tmp_path / "IPython.py").write_text("raise ImportError('not installed')")
    done = subprocess.run(
        programs.otp_command("shell"),
        env=programs.environ(),
        cwd=tmp_path,
        input="1/0\n",
        capture_output=True,
        text=True,
        timeout=programs.SECONDS_MAX,
        check=False,
    )
    assert "ZeroDivisionError" in done.stderr and "During handling" not in done.stderr


@pytest.mark.parametrize(
    ("words", "sent"),
    [
        (["Get"], {"type": "Get"}),
        (["Add", "n=5"], {"type": "Add", "n": 5}),
        (['{"type": "Add", "n": 5}'], {"type": "Add", "n": 5}),
        (
            ["Put", "key=a b", 'text="5"', "of={}"],
            {"type": "Put", "key": "a b", "text": "5", "of": {}},
        ),
        (["otp.WhichChildren"], {"type": "otp.WhichChildren"}),
        (["Put", "equation=a=b"], {"type": "Put", "equation": "a=b"}),
        (["send", "type=5"], {"type": "send", "otp.type": 5}),
    ],
)
def test_it_is_sent_as_the_tagged_struct_that_a_program_would_send(
    words: list[str], sent: dict[str, Any]
) -> None:
    how, body = dump(parse_request(words))
    assert (how, msgspec.msgpack.decode(body)) == (MSGPACK, sent)


def test_system_requests_keep_their_class() -> None:
    assert parse_request(["otp.sys.GetState"]) == otp_sys.GetState()
    assert parse_request(["otp.sys.Trace", "messages=5"]) == otp_sys.Trace(5)
    assert dump(parse_request(['{"type": "otp.sys.Resume"}']))[0] == SYSTEM


def test_errors_call_it_by_its_name() -> None:
    assert describe(parse_request(["Add", "n=5"])) == "Add"


@pytest.mark.parametrize("word", ["5", '"text"', "null", "[1, 2]", '{"n": 1}'])
def test_json_without_a_type_is_sent_as_it_is(word: str) -> None:
    assert parse_request([word]) == msgspec.json.decode(word)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["Add", "n"], "'n' is not of the form field=value"),
        (["Add", "=5"], "'=5' is not of the form"),
        (["Add", "a b=5"], "'a b=5' is not of the form"),
        (["otp.sys.Trace", "type=5"], "Trace has no field 'type'"),
        (["otp.sys.Trace", "n=5"], "Trace has no field 'n'; it has messages, to"),
        (["otp.sys.Trace", "messages=x"], "Trace: Expected `int`, got `str`"),
        (["otp.sys.ReplaceState"], "ReplaceState: .*missing required field `state`"),
        (["{"], "'{' is neither JSON nor a request such as: Add n=5"),
        (['{"type": 5}'], "`type` is 5; it must be the name of a request"),
        (['{"type": "Add", "a b": 5}'], "'a b' is not a valid field name"),
        (['{"type": "Add", "__class__": 5}'], "'__class__' is not a valid field name"),
    ],
)
def test_invalid_requests(words: list[str], message: str) -> None:
    with pytest.raises(ValueError, match=message.replace("{", r"\{")):
        parse_request(words)


@given(st.lists(st.text() | st.sampled_from(["Add", "n=5", "{}", "a=", '{"type":']), min_size=1))
def test_any_words_give_a_request_or_a_value_error(words: list[str]) -> None:
    try:
        parse_request(words)
    except ValueError as error:
        assert str(error)
