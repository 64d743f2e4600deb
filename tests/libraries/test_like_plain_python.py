"""A module gives the same results and writes the same files in workers as in plain Python."""

from __future__ import annotations

import bz2
import json
import subprocess
import sys
import textwrap
import threading
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib.util import find_spec

import pytest

from tests.libraries.cases import CASES

pytestmark = pytest.mark.long

SECONDS_MAX = 600
WORDS = ["apple", "lemon", "mango"]
MODULE = """
import os
PID = os.getpid()
URL = {url!r}
{top}
def work(word):
    return list(map(repr, {work}))
def facts():
    return [PID != os.getpid(), bool({check})]
"""
# The module is only preloaded, so that this program need not import it.
IN_WORKERS = """
import json, otp, sys
class Runner(otp.Actor):
    def run(self, function, *args):
        import subject
        return getattr(subject, function)(*args)
if __name__ == "__main__":
    env, words = json.loads(sys.argv[1])
    fields = {"env": env, "fork": True} if env else {}
    children = [otp.ChildSpec(id, Runner, shutdown=60, **fields) for id in "ab"]
    with otp.start(otp.Supervisor("root", children), preload=["subject"]) as node:
        a, b = (node.ref(Runner, id, timeout=120) for id in "ab")
        results = [a.run("work", words[0])]
        node.restart("a")
        results += [b.run("work", words[1]), a.run("work", words[2])]
        facts = a.run("facts")
    print(json.dumps([results, *facts]))
"""
DIRECTLY = "import json, subject, sys; print(json.dumps(subject.work(sys.argv[1])))"


class NamesConnection(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def setup(self):
        super().setup()
        self.name = uuid.uuid4().hex

    def do_GET(self):
        self.send_response_only(204)
        self.send_header("Connection-Id", self.name)
        self.end_headers()


@pytest.fixture(scope="module")
def url():
    with ThreadingHTTPServer(("127.0.0.1", 0), NamesConnection) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def run(folder, *arguments):
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=folder,
        stdout=subprocess.PIPE,
        timeout=SECONDS_MAX,
        check=True,
    )
    return json.loads(done.stdout.splitlines()[-1])


def occurrences(folder, word):
    counts = {}
    for path in folder.glob("*.out"):
        data = bz2.decompress(path.read_bytes()) if path.stem == "bz2" else path.read_bytes()
        counts[path.name] = data.count(word.encode())
    return counts


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_a_module_behaves_as_in_plain_python(case, tmp_path, url):
    if not all(map(find_spec, case.needs.split())):
        pytest.skip(f"needs {case.needs}: run `make test-libraries`")
    plain = tmp_path / "plain"
    forked = tmp_path / "forked"
    source = MODULE.format(url=url, top=textwrap.dedent(case.top), work=case.work, check=case.check)
    for folder in (plain, forked):
        folder.mkdir()
        (folder / "subject.py").write_text(source)
    (forked / "main.py").write_text(IN_WORKERS)

    expected = [run(plain, "-c", DIRECTLY, word) for word in WORDS[:2]]
    results, is_shared, passes_check = run(forked, "main.py", json.dumps([case.env, WORDS]))

    for first, second, *in_workers in zip(*expected, *results, strict=True):
        if first == second:
            assert set(in_workers) == {first}
        else:
            assert len(set(in_workers)) == len(WORDS)
    files = [path.name for path in plain.glob("*.out")]
    for word in WORDS:
        assert occurrences(forked, word) == dict.fromkeys(files, 1)
    assert case.is_shared in (is_shared, None)
    assert passes_check
