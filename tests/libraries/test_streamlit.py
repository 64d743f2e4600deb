"""A real Streamlit server, whose pages use executors."""

import os
import socket
import subprocess
from contextlib import contextmanager

import psutil
import pytest

from otp.testing import eventually
from tests.support.ports import free_ports

pytestmark = pytest.mark.long
websockets = pytest.importorskip("websockets.sync.client")
BackMsg = pytest.importorskip("streamlit.proto.BackMsg_pb2").BackMsg
ForwardMsg = pytest.importorskip("streamlit.proto.ForwardMsg_pb2").ForwardMsg

SECONDS_MAX = 120
PAGE = """
import numpy, otp, streamlit as st

@st.cache_resource
def executor():
    return otp.Executor(2, preload=["numpy"])

table = numpy.full(2_500_000, int(st.query_params["price"]))  # 20 MB

def cost(row):
    return int(table[row]) * rate

costs = []
for rate in range(1, 5):
    costs += set(executor().map(cost, range(4)))
    if rate == 2 and "gate" in st.query_params:
        st.text("waiting")
        with open("gate") as gate:
            gate.read()
st.text(costs)
"""
MODE_PAGE = """
import multiprocessing, string
import otp, streamlit as st

def mode():
    if hasattr(string, "mark"):
        return "fork"
    return "script" if __name__.startswith("__mp_") else "copies"

def main():
    string.mark = True
    with otp.{pool} as pool:
        st.text(pool.apply(mode) if hasattr(pool, "apply") else pool.submit(mode).result())

{guard}main()
"""
GUARD = 'if __name__ == "__main__":\n    '
OPTIONS = (
    "--server.headless=true --server.address=127.0.0.1 --server.fileWatcherType=none "
    "--browser.gatherUsageStats=false"
)


class Visitor:
    """Speaks to the server as its page in a browser does."""

    def __init__(self, connection):
        self.connection = connection

    def click(self, query):
        message = BackMsg()
        message.rerun_script.query_string = query
        self.connection.send(message.SerializeToString())
        return self.next_text()

    def next_text(self):
        while True:
            element = ForwardMsg.FromString(self.connection.recv(SECONDS_MAX)).delta.new_element
            assert not element.HasField("exception"), element.exception
            if element.HasField("text"):
                return element.text.body


class Server:
    def __init__(self, process, port):
        self.process, self.port = psutil.Process(process.pid), port

    def is_listening(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    @contextmanager
    def visitor(self):
        address = f"ws://127.0.0.1:{self.port}/_stcore/stream"
        with websockets.connect(address, proxy=None, open_timeout=SECONDS_MAX) as connection:
            yield Visitor(connection)

    def memory(self):
        processes = [self.process, *self.process.children(recursive=True)]
        return sum(one.memory_full_info().pss for one in processes)


@pytest.fixture
def server(installed, tmp_path):
    (tmp_path / "page.py").write_text(PAGE)
    (port,) = free_ports(1)
    command = [installed.command("streamlit"), "run", "page.py", f"--server.port={port}"]
    with subprocess.Popen([*command, *OPTIONS.split()], cwd=tmp_path, env=installed.environ) as one:
        try:
            server = Server(one, port)
            eventually(server.is_listening, within=SECONDS_MAX)
            yield server
        finally:
            one.kill()


def test_two_visitors_keep_their_own_variables(server, tmp_path):
    os.mkfifo(tmp_path / "gate")
    with server.visitor() as first, server.visitor() as second:
        assert first.click("price=10&gate=1") == "waiting"
        assert second.click("price=7") == "[7, 14, 21, 28]"
        (tmp_path / "gate").write_text("open")
        assert first.next_text() == "[10, 20, 30, 40]"


@pytest.mark.parametrize(
    ("pool", "guard", "mode"),
    [
        ("Executor(1)", "", "copies"),
        ("ProcessPoolExecutor(1, multiprocessing.get_context('fork'))", "", "fork"),
        ("ProcessPoolExecutor(1, run_script=False)", "", "copies"),
        ("ProcessPoolExecutor(1)", GUARD, "script"),
        ("ProcessPoolExecutor(1)", "", "fork"),
        ("ProcessPool(1, fork=True)", "", "fork"),
    ],
)
def test_the_mode_of_a_page_is_that_of_a_script(server, tmp_path, pool, guard, mode):
    (tmp_path / "page.py").write_text(MODE_PAGE.format(pool=pool, guard=guard))
    for _ in range(2):  # the server outlives the first pool
        with server.visitor() as visitor:
            assert visitor.click("") == mode


def test_memory_levels_off(server):
    sizes = {}
    with server.visitor() as visitor:
        for click in range(1, 101):
            assert visitor.click(f"price={click}") == str([click * rate for rate in range(1, 5)])
            if click in (10, 100):
                sizes[click] = server.memory() // 10**6
    print(f"MB of the server and its workers, by the number of clicks: {sizes}")
    assert sizes[100] <= 1.5 * sizes[10]
