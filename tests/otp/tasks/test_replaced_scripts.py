"""A host such as Streamlit runs a script again and again, each time in a new `__main__`."""

import subprocess
import sys
import textwrap

import pytest

from tests.otp.programs import environ

HOST = """
import gc, os, sys, types, weakref
import otp
from otp.testing import eventually

def run(page, **variables):
    module = sys.modules["__main__"] = types.ModuleType("__main__")
    vars(module).update(variables)
    exec(page, vars(module))
    return module

def call(function, *arguments):
    return executor.submit(function, *arguments).result(30)

host = sys.modules["__main__"]
executor = otp.Executor(1)
"""
SHOP = '''
SHOP = """
import enum
class Size(enum.Enum):
    BIG = 1
class Till:
    def __init__(self):
        self.sold = 0
    def price(self):
        return rate
rate, till, database = 1, Till(), None
def connect():
    global database
    database = "open"
def sell(size=Size.BIG):
    till.sold += 1
    return rate, till.sold, database, size is Size.BIG
def make():
    return Till()
"""
'''
MARKED = '''
MARKED = """
import os
class Mark:
    def __init__(self, name):
        self.name = name
    def __del__(self, os=os, open=open):
        open(f"{self.name}-{os.getpid()}", "w").close()
mark = Mark(name)
def pid(*_):
    return mark and os.getpid()
"""
def is_freed(name, pid):
    gc.collect()
    return os.path.exists(f"{name}-{pid}")
'''


@pytest.fixture
def host(tmp_path):
    def run(*parts):
        (tmp_path / "host.py").write_text(HOST + "".join(map(textwrap.dedent, parts)))
        command = [sys.executable, "host.py"]
        done = subprocess.run(
            command, cwd=tmp_path, env=environ(), capture_output=True, text=True, check=False
        )
        assert (done.returncode, done.stderr) == (0, "")

    return run


def test_a_function_gets_the_variables_of_its_own_script(host):
    host(
        SHOP,
        """
        first = run(SHOP)
        executor = otp.Executor(1, initializer=first.connect)
        assert call(first.sell) == (1, 1, "open", True)
        second, unseen, _ = run(SHOP), run(SHOP), run("")
        first.rate, second.rate = 2, 3
        assert call(first.sell) == (2, 2, "open", True)
        assert call(second.sell) == (3, 1, None, True)
        assert call(unseen.sell, unseen.Size.BIG) == (1, 1, None, True)
        assert [*executor.map(first.sell, [first.Size.BIG], chunksize=2)] == [(2, 3, "open", True)]
        assert call(unseen.sell) == (1, 2, None, True)
        assert type(call(first.make)) is first.Till
        first.till.sold = 50
        assert call(first.sell) == (2, 51, "open", True)
        """,
    )


@pytest.mark.long
def test_scripts_use_the_objects_of_each_other(host):
    """`st.cache_resource` hands later runs what the first one has made."""
    host(
        SHOP,
        """
        first = run(SHOP)
        page = "rate = 7\\ndef price(other=None): return (other or till).price(), rate"
        second = run(page, till=first.till, sell=first.sell)
        assert call(second.price) == (1, 7)
        first.rate, first.later = 2, second.price
        assert call(second.price) == call(second.price, first.Till()) == (2, 7)
        assert call(second.sell)[0] == 2
        exec("def both(): return later()", vars(first))
        assert call(first.both) == (2, 7)
        with otp.start(otp.Supervisor("root", [otp.task_supervisor("tasks")])) as node:
            assert node.start_task(first.both).result(30) == (2, 7)
        """,
    )


@pytest.mark.long
def test_a_dict_for_exec_is_still_sent_with_each_call(host):
    host("""
        for variables in ({"__name__": "__main__"}, dict(globals())):
            exec("large = [0] * 100_000\\ndef first(): return large[0]", variables)
            assert call(variables["first"]) == 0
            variables["large"][0] = 1
            assert call(variables["first"]) == 1
        """)


def test_a_replaced_script_is_freed_once_nothing_uses_it(host):
    host(
        MARKED,
        """
        kept, dropped = run(MARKED, name="kept").pid, run(MARKED, name="dropped").pid
        worker = call(kept)
        assert call(dropped) == worker
        run("")
        del dropped
        assert is_freed("dropped", os.getpid())
        eventually(lambda: is_freed("dropped", worker), within=30)
        assert call(kept) == worker
        assert not is_freed("kept", os.getpid()) and not is_freed("kept", worker)
        """,
    )


@pytest.mark.long
def test_a_pending_call_keeps_its_script(host):
    host(
        SHOP,
        """
        os.mkfifo("gate")
        executor.submit(os.open, "gate", os.O_RDONLY)
        future = executor.submit(run(SHOP).make)
        run("")
        gc.collect()
        os.open("gate", os.O_WRONLY)
        assert future.result(30).price() == 1
        """,
    )


@pytest.mark.long
def test_the_workers_of_a_node_free_a_script_at_the_next_one(host):
    host(
        MARKED,
        """
        class Caller(otp.Actor):
            def call(self, function):
                return function()

        tree = otp.Supervisor("root", [otp.task_pool("pool", size=1), otp.ChildSpec("a", Caller)])
        with otp.start(tree) as node, otp.Executor(node, "pool") as executor:
            actor = node.ref(Caller, "a", timeout=30)
            for name, use in {"pool": call, "actor": actor.call}.items():
                worker = use(run(MARKED, name=name).pid)
                eventually(
                    lambda: use(run(MARKED, name="next").pid) and is_freed(name, worker), within=30
                )
        """,
    )


@pytest.mark.long
def test_a_script_with_an_actor_is_freed_after_its_node(host):
    host(
        MARKED,
        '''
        run(MARKED + """
        import dataclasses, otp
        @dataclasses.dataclass
        class Order:
            seats: int
        class Add(otp.Request[int]):
            n: int
        class Shop(otp.Actor):
            def order(self, order: Order) -> Order:
                return mark and order
        class Counter(otp.GenServer):
            def handle_call(self, request: Add, sender) -> int:
                return request.n
        tree = otp.Supervisor("root", [otp.ChildSpec("a", Shop), otp.ChildSpec("b", Counter)])
        with otp.start(tree) as node:
            assert node.ref(Shop, "a", timeout=30).order(Order(2)) == Order(2)
            assert node.call("b", Add(2), timeout=30) == 2
        """, name="page")
        run("")
        eventually(lambda: is_freed("page", os.getpid()), within=10)
        ''',
    )


@pytest.mark.long
def test_a_forked_host_has_its_own_scripts(host):
    host(
        SHOP,
        """
        first = run(SHOP)
        assert call(first.sell)[:2] == (1, 1)
        run("")
        import warnings
        warnings.filterwarnings("ignore", "This process")  # it has the executor's thread
        if (child := os.fork()) == 0:
            first.rate = 2
            is_right = call(first.sell, first.Size.BIG) == (2, 1, None, True)
            executor.shutdown()
            os._exit(0 if is_right else 1)
        assert os.waitpid(child, 0)[1] == 0
        assert call(first.sell)[:2] == (1, 2)
        """,
    )


def test_all_workers_get_a_large_variable_as_it_is_now(host):
    host("""
        PRICES = [1000] * 50_000

        def price(_=None):
            return PRICES[0]

        class Till(otp.Actor):
            def price(self):
                return price()

        def raised():
            PRICES[0] += 1
            return PRICES[0]

        assert call(price) == 1000
        with otp.Executor(1) as later:
            assert raised() == later.submit(price).result(30)
        now = raised()
        tree = otp.Supervisor("root", [otp.ChildSpec("a", Till), otp.task_supervisor("tasks")])
        with otp.start(tree) as node:
            assert now == node.ref(Till, "a", timeout=30).price()
            assert raised() == node.start_task(price).result(30)
            assert [raised()] == [*node.async_stream(price, [0])]
            now = raised()
            node.start_child("root", otp.ChildSpec("b", Till))
            assert now == node.ref(Till, "b", timeout=30).price()
        assert call(price) == now
        executor.submit(os._exit, 1).exception(30)
        assert call(price) == now
        """)
