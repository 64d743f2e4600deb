"""Workers share nothing by accident, and call `setup`."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

import otp
from otp.core.reports import NodeFault
from otp.core.requests import RecentReports
from otp.testing import eventually
from tests.otp.programs import SECONDS_MAX

WORKER = """
import os, otp
PID = os.getpid()
class Worker(otp.GenServer):
    def handle_call(self, expression: str, sender):
        return eval(expression)
"""
OPENS = "import os\nfd = os.open('letters', os.O_RDONLY)\n"
THREAD = "import threading\nthreading.Thread(target=threading.Event().wait, daemon=True).start()\n"
STEP = "from inn_steps import steps\nsteps.append(__name__)\n"


@pytest.fixture
def write(tmp_path, monkeypatch):
    (tmp_path / "letters").write_text("abc")
    (tmp_path / "site-packages").mkdir()
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.syspath_prepend(tmp_path / "site-packages")

    def write_modules(folder=".", **sources):
        for name, source in sources.items():
            (tmp_path / folder / f"{name}.py").write_text(source)

    write_modules(inn_steps="steps = []")
    yield write_modules
    for name in [name for name in sys.modules if name.startswith("inn_")]:
        if fd := getattr(sys.modules.pop(name), "fd", None):
            os.close(fd)


def tree(**children):
    specs = [otp.ChildSpec(id, "inn_desk:Worker", **fields) for id, fields in children.items()]
    return otp.Supervisor("root", specs)


def ask(node, path, expression):
    return node.call(path, expression, timeout=SECONDS_MAX)


def notices(node):
    return [one.text for one in node.control.ask(RecentReports(99)) if isinstance(one, NodeFault)]


def test_each_worker_opens_its_own_file_and_shares_the_libraries(write, otp_start):
    write("site-packages", inn_library=WORKER)
    write(inn_desk="import inn_library\n" + OPENS + WORKER)
    node = otp_start(tree(a={}, b={"cwd": "/"}))
    assert [ask(node, path, "os.read(fd, 1)") for path in "ab"] == [b"a", b"a"]
    assert ask(node, "a", "inn_library.PID == os.getppid()")
    assert ask(node, "b", "os.getcwd()") == "/"
    (notice,) = notices(node)
    assert "inn_desk" in notice
    assert "letters" in notice


@pytest.mark.long
def test_a_library_that_opens_a_file_is_not_shared_either(write, otp_start):
    write("site-packages", inn_library=OPENS)
    write(inn_desk="import inn_library\n" + WORKER)
    node = otp_start(tree(a={}, b={}))
    assert [ask(node, path, "os.read(inn_library.fd, 1)") for path in "ab"] == [b"a", b"a"]
    assert any("module inn_library" in notice for notice in notices(node))


@pytest.mark.long
def test_a_module_that_shares_on_purpose_stays_shared(write, otp_start):
    write(inn_desk=OPENS + "__otp_shared__ = True" + WORKER)
    node = otp_start(tree(a={}, b={}))
    assert [ask(node, path, "os.read(fd, 1)") for path in "ab"] == [b"a", b"b"]
    assert notices(node) == []


@pytest.mark.long
def test_a_worker_imports_preload_then_calls_setup_then_imports_its_module(write, otp_start):
    write(
        inn_first=STEP + f"import sys\nif 'pytest' not in sys.modules: exec({THREAD!r})",
        inn_second=STEP + OPENS,
        inn_boot="from inn_steps import steps\ndef setup(): steps.append('setup')",
        inn_desk=STEP + "assert 'inn_second' in steps" + WORKER,
    )
    node = otp_start(tree(a={}), preload=["inn_first", "inn_second"], setup="inn_boot:setup")
    with node.expect(otp.ChildStarted, "root/a"):
        node.kill("a")
    assert ask(node, "a", "','.join(steps)") == "inn_first,inn_second,setup,inn_desk"


@pytest.mark.long
def test_a_preload_that_leaves_a_file_open_still_runs_first(write, otp_start):
    write("site-packages", inn_library=WORKER)
    log = "import inn_library\nlog = open('log', 'a')"
    write(inn_first=STEP + OPENS, inn_second=STEP + log, inn_desk=STEP + WORKER)
    node = otp_start(tree(a={"cwd": "/"}), preload=["inn_first", "inn_library", "inn_second"])
    assert ask(node, "a", "','.join(steps)") == "inn_first,inn_second,inn_desk"
    assert ask(node, "a", "__import__('inn_library').PID == os.getppid()")


@pytest.mark.long
def test_a_preload_with_a_thread_leaves_later_modules_shared(write, otp_start):
    write(inn_first=THREAD, inn_desk=WORKER)
    node = otp_start(tree(a={}), preload=["inn_first"])
    assert ask(node, "a", "PID == os.getppid()")


@pytest.mark.long
def test_modules_that_cannot_be_repeated_stay_shared_with_a_warning(write, otp_start):
    held = {
        "inn_log": "open('log', 'w')",
        "inn_memory": "mmap.mmap(-1, 1)",
        "inn_lock": "multiprocessing.get_context('fork').Lock()",
        "inn_value": "multiprocessing.RawValue('i')",
        "inn_same_arena": "multiprocessing.RawValue('i')",
        "inn_listener": "socket.create_server(('127.0.0.1', 0))",
        "inn_pair": "socket.socketpair()",
        "inn_pipe": "os.pipe()",
        "inn_importer": "__import__('inn_marked')",
    }
    start = STEP + "import mmap, multiprocessing, os, socket\nx = "
    write(**{name: start + source for name, source in held.items()})
    write(inn_first=STEP + OPENS, inn_desk=STEP + WORKER, inn_marked="__otp_shared__ = True")
    node = otp_start(tree(a={}), preload=["inn_first", *held])
    assert list(ask(node, "a", "steps")) == [*held, "inn_first", "inn_desk"]
    assert sum("before inn_first" in text for text in notices(node)) == len(held)


@pytest.mark.long
def test_a_repeated_import_does_not_find_its_own_pid_file(write, otp_start, tmp_path):
    locks = """
import fcntl, os
locked = open('inn.pid', 'a+')
fcntl.flock(locked, fcntl.LOCK_EX | fcntl.LOCK_NB)
assert not os.path.getsize('inn.pid')
files = [locked, open('inn.lock', 'x'), open('starts.log', 'a')]
for file in files:
    print(os.getpid(), file=file, flush=True)
foreign = open('other.pid', 'a')
"""
    (tmp_path / "other.pid").write_text(str(os.getpid()))
    write(inn_lock=locks + STEP, inn_first=STEP + OPENS, inn_desk=STEP + WORKER)
    node = otp_start(tree(a={}), preload=["inn_lock", "inn_first"])
    assert ask(node, "a", "','.join(steps)") == "inn_lock,inn_first,inn_desk"
    assert len((tmp_path / "starts.log").read_text().split()) > 1
    assert (tmp_path / "other.pid").read_text() == str(os.getpid())


@pytest.mark.long
def test_a_locked_pid_file_is_shared_but_locked_data_is_not(write, otp_start):
    locks = (
        "import fcntl, os\nfile = open({!r}, 'a+')\nfcntl.{}(file, fcntl.LOCK_EX | fcntl.LOCK_NB)\n"
        "print(os.getpid(), file=file, flush={})\n"
    )
    write(
        inn_flock=locks.format("owner", "flock", True) + STEP,
        inn_lockf=locks.format("inn.pid", "lockf", False) + STEP,
        inn_desk=OPENS + STEP + "import fcntl\nfcntl.flock(fd, fcntl.LOCK_SH)" + WORKER,
    )
    node = otp_start(tree(a={}, b={}), preload=["inn_flock", "inn_lockf"])
    for path in "ab":
        assert ask(node, path, "','.join(steps)") == "inn_flock,inn_lockf,inn_desk"
        assert ask(node, path, "os.read(fd, 1)") == b"a"


@pytest.mark.long
@pytest.mark.skipif(os.getuid() != 0, reason="needs root")
def test_another_user_gets_its_module_from_root_and_calls_setup_itself(write, otp_start, tmp_path):
    (tmp_path / "letters").chmod(0o600)
    write(inn_desk=OPENS + WORKER + "users = []\ndef setup(): users.append(os.getuid())")
    node = otp_start(tree(a={"user": "nobody"}), setup="inn_desk:setup")
    assert ask(node, "a", "users == [os.getuid()] != [0] and os.read(fd, 1) == b'a'")


@pytest.mark.long
def test_a_failing_setup_stops_the_start(write):
    write(inn_desk=WORKER, inn_boot="def setup(): raise KeyError('DSN')")
    with pytest.raises(otp.StartError, match=r"inn_boot:setup failed: KeyError.*inn_boot.py:1"):
        otp.start(tree(a={}), setup="inn_boot:setup")


@pytest.mark.parametrize(
    "setup",
    ["inn_none:f", "inn_boot:f", "inn_boot", "inn_boot:later", "inn_boot:needy", "__main__:f", len],
)
def test_an_unusable_setup_is_one_problem(write, setup):
    write(inn_boot="async def later(): pass\ndef needy(x): pass")
    with pytest.raises(otp.SpecError) as caught:
        otp.start(tree(), setup=setup)
    assert [problem.path for problem in caught.value.problems] == ["root.node.setup"]


YAML = """
id: root
node: {preload: [inn_first], setup: "inn_boot:setup"}
children: [{id: a, start: "inn_desk:Worker"}]
"""


def test_a_check_leaves_preload_to_the_node_if_no_module_needs_it(write):
    write(inn_first=STEP, inn_boot="def setup(): pass", inn_desk=STEP + WORKER)
    otp.loads(YAML)
    assert sys.modules["inn_steps"].steps == ["inn_desk"]


def test_a_setup_that_is_no_text_is_refused():
    with pytest.raises(otp.SpecError, match="setup"):
        otp.start(otp.Supervisor("root", []), setup=["inn_boot:setup"])


UNSHARED = "__otp_shared__ = False\n"
POOL = "import concurrent.futures\npool = concurrent.futures.ProcessPoolExecutor(1)\n"
LOCK = "import multiprocessing\nlock = multiprocessing.Lock()\n"
MAPPING = "import mmap\nmemory = mmap.mmap(-1, 1)\n"
IN_NODE = f"import os\nif os.getpid() != {os.getpid()}:\n"  # the check imports in this process


def test_a_module_can_turn_sharing_off_for_itself_and_its_importers(write, otp_start):
    write("site-packages", inn_library=WORKER)
    write(inn_own=UNSHARED + "import inn_library" + WORKER, inn_desk="import inn_own" + WORKER)
    node = otp_start(tree(a={}))
    assert ask(node, "a", "inn_own.PID == os.getpid()")
    assert ask(node, "a", "inn_own.inn_library.PID == os.getppid()")
    (notice,) = notices(node)
    assert "inn_own" in notice


@pytest.mark.long
def test_a_module_with_a_lock_can_turn_sharing_off(write, otp_start):
    write(inn_desk=UNSHARED + LOCK + WORKER)
    assert ask(otp_start(tree(a={})), "a", "PID == os.getpid()")


@pytest.mark.parametrize(
    "source",
    [
        OPENS + MAPPING,
        pytest.param(OPENS + LOCK, marks=pytest.mark.long),
        pytest.param(POOL + LOCK, marks=pytest.mark.long),
        pytest.param("import inn_own\n" + LOCK, marks=pytest.mark.long),
        pytest.param("import inn_own\n" + MAPPING, marks=pytest.mark.long),
    ],
)
def test_no_worker_starts_if_a_module_must_be_both_shared_and_private(write, source):
    write(inn_own=UNSHARED, inn_desk=source + WORKER)
    with pytest.raises(otp.StartError, match=r"module inn_desk .* a module of its own"):
        otp.start(tree(a={}))


AS_ROOT = [pytest.mark.long, pytest.mark.skipif(os.getuid() != 0, reason="needs root")]


@pytest.mark.parametrize(
    "fields",
    [
        {},
        pytest.param({"fork": False}, marks=pytest.mark.long),
        pytest.param({"user": "nobody"}, marks=AS_ROOT),
    ],
)
def test_a_failing_preload_stops_the_start(write, fields):
    write(inn_desk=WORKER, inn_boot="raise KeyError('DSN')")
    with pytest.raises(otp.StartError, match=r"preload: .*inn_boot"):
        otp.start(tree(a=fields), preload=["inn_boot"])


@pytest.mark.long
@pytest.mark.parametrize(
    ("source", "env", "text"),
    [
        ("", {}, "head row row "),
        (UNSHARED, {}, "head row head row "),
        ("import os; os.getenv('INN')\n", {"INN": "1"}, "head head row head row "),
    ],
    ids=["shared", "own import", "new interpreter"],
)
def test_files_are_written_and_temporary_folders_removed(
    write, otp_start, tmp_path, source, env, text
):
    opens = "    file = open('out', 'a'); file.write('head ')\n"
    creates = "    import tempfile; folder = tempfile.TemporaryDirectory('.tmp', dir=os.getcwd())\n"
    write(inn_desk=source + IN_NODE + opens + creates + WORKER)
    node = otp_start(tree(a={"env": env}))
    ask(node, "a", "file.write('row ')")
    node.restart("a")
    assert ask(node, "a", "file.write('row ') and os.path.isdir(folder.name)")
    node.stop()
    assert (tmp_path / "out").read_text() == text
    assert not list(tmp_path.glob("*.tmp"))


@pytest.mark.long
def test_the_shared_memory_of_a_killed_worker_is_freed(write, otp_start):
    write(inn_desk="from multiprocessing.shared_memory import SharedMemory" + WORKER)
    node = otp_start(tree(a={}))
    path = "/dev/shm/" + ask(node, "a", "SharedMemory(create=True, size=1).name")
    assert os.path.exists(path)
    node.kill("a")
    eventually(lambda: not os.path.exists(path))


@pytest.mark.long
@pytest.mark.parametrize(
    ("top", "call", "fields", "end"),
    [
        ("", "attach()", {}, "kill"),
        ("", "attach()", {"fork": False}, "kill"),
        ("attach()", "0", {}, "kill"),
        ("create()", "0", {}, "kill"),
        ("", "create()", {}, "restart"),
    ],
)
def test_shared_memory_that_others_may_use_stays(write, otp_start, top, call, fields, end):
    path = Path(f"/dev/shm/inn-{os.getpid()}")
    source = f"""
def attach(**options):
    from multiprocessing.shared_memory import SharedMemory
    return SharedMemory({path.name!r}, **options).size
def create():
    return attach(create=True, size=1)
"""
    write(inn_desk=source + IN_NODE + f"    {top or 'pass'}" + WORKER)
    try:
        if "attach()" in (top, call):
            path.write_bytes(b"x")
        node = otp_start(tree(a=fields))
        ask(node, "a", call)
        getattr(node, end)("a")
        node.stop()
        assert path.exists()
    finally:
        path.unlink(missing_ok=True)


@pytest.mark.long
@pytest.mark.parametrize(
    ("source", "is_fork"),
    [(POOL, False), (UNSHARED, False), (OPENS, True)],
    ids=["pool", "switch", "file"],
)
def test_a_module_that_reads_its_env_keeps_its_start_method(write, otp_start, source, is_fork):
    write("site-packages", inn_library=WORKER)
    write(inn_desk=source + "import inn_library, os; os.getenv('INN')" + WORKER)
    node = otp_start(tree(a={"env": {"INN": "1"}}))
    assert ask(node, "a", "inn_library.PID != os.getpid()") == is_fork


@pytest.mark.long
def test_a_temporary_folder_stays_if_an_import_has_entered_it(write, otp_start, tmp_path):
    creates = f"    import tempfile; folder = tempfile.TemporaryDirectory(dir={str(tmp_path)!r})\n"
    enters = "    before = os.getcwd(); os.chdir(folder.name)\n"
    write(inn_desk=UNSHARED + IN_NODE + creates + enters + WORKER)
    assert ask(otp_start(tree(a={})), "a", "os.path.isdir(before)")
