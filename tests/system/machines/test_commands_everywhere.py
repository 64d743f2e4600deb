"""The commands that need no node do their work on macOS and Windows.

On Linux, these tests use the simulation. On those systems, use
`pytest --noconftest -o addopts= tests/system/machines/test_commands_everywhere.py`.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import httpx
import pytest
import yaml

from ballot.files.tables import questions
from otp.core.system import extras
from tests.ballot.cli.test_verify import export, write

ROOT = Path(__file__).parents[3]
WORKBOOK = ROOT / "tests/data/ballot-tables/msforms_anonymous_ranking.xlsx"
SECONDS_MAX = 120
NAME = "Zoë Łącka 🗳"
"""The code page 1252 has only the first of its special letters."""
VOTES = f"{NAME},Ben\r\n1,2\r\n1,2\r\n2,1\r\n".encode()
RESPONSES = b"""\
Timestamp,Email Address,Vote [Ann],Vote [Ben]
11/1/2026 9:57,a@example.org,1,2
11/1/2026 9:58,a@example.org,1,2
11/1/2026 9:59,b@example.org,1,2
11/1/2026 10:00,c@example.org,2,1
11/1/2026 10:01,a@example.org,2,1
"""
SIMULATED = [pytest.param("macos", marks=pytest.mark.long), "windows"]


@pytest.fixture(scope="module", params=SIMULATED if sys.platform == "linux" else [""])
def environ(request, tmp_path_factory):
    """The variables of a Python of that system. It writes to pipes in a code page."""
    variables = {**os.environ, "PYTHONIOENCODING": "cp1252"}
    if request.param:
        site = tmp_path_factory.mktemp("site")
        shutil.copy(Path(__file__).with_name("other_systems.py"), site / "sitecustomize.py")
        variables |= {"PYTHONPATH": f"{site}:{ROOT}", "PRETENDED_SYSTEM": request.param}
    return variables


@pytest.fixture
def run(environ, tmp_path):
    """Runs a module, or a line in the system's shell. Checks its exit code."""

    def run(*words, line="", code=0):
        done = subprocess.run(
            line or [sys.executable, "-m", *map(str, words)],
            shell=bool(line),
            cwd=tmp_path,
            env=environ,
            capture_output=True,
            timeout=SECONDS_MAX,
            check=False,
        )
        assert done.returncode == code, done.stdout + done.stderr
        assert b"Traceback" not in done.stderr
        return done

    return run


@pytest.mark.long
def test_a_count_prints_json_and_writes_files_in_utf8(run, tmp_path):
    (tmp_path / "votes.csv").write_bytes(VOTES)
    files = ("--csv", "a.csv", "--html", "a.html", "--rcvis", "a.json")

    done = run("ballot", "count", "votes.csv", "--json", *files)

    assert json.loads(done.stdout.decode())["winners"] == [NAME]
    for name in files[1::2]:
        assert NAME in (tmp_path / name).read_text("utf-8")


@pytest.mark.long
def test_a_workbook_is_counted(run):
    assert b"Ann Ames won" in run("ballot", "count", WORKBOOK).stdout


@pytest.mark.long
def test_an_export_is_verified(run, tmp_path):
    done = run("ballot", "verify", write(tmp_path, export(tmp_path)), "--json")
    assert json.loads(done.stdout.decode())["verified"]


@pytest.mark.long
def test_the_problems_of_a_tree_are_json(run, tmp_path):
    (tmp_path / "tree.yaml").write_text(f"{{id: root, children: [], {NAME}: 1}}", "utf-8")
    done = run("otp", "check", "tree.yaml", "--json", code=2)
    assert NAME in json.loads(done.stdout.decode())["problems"][0]["message"]


@pytest.mark.long
def test_an_imported_tree_is_utf8(run, tmp_path):
    (tmp_path / "Procfile").write_text("web: greet Zoë Łącka\n", "utf-8")
    (web,) = yaml.safe_load(run("otp", "import", "Procfile").stdout.decode())["children"]
    assert "Łącka" in str(web["command"])


@pytest.mark.long
def test_certificates_are_made(run, tmp_path):
    done = run("otp", "certs", "Zoë", "--node", "a", "--json")
    assert tmp_path / "Zoë/a.pem" in [tmp_path / name for name in json.loads(done.stdout.decode())]


# ---------------------------------------------------------------- suggested commands


@pytest.mark.long
def test_each_suggested_count_runs_in_the_shell(run, tmp_path):
    file = Path("our votes", "Q&A (Responses).csv")
    (tmp_path / file.parent).mkdir()
    (tmp_path / file).write_bytes(RESPONSES)
    python = extras.for_shell([sys.executable, "-m"])

    lines = run("ballot", "count", file, code=2).stderr.decode().splitlines()
    outputs = [run(line=f"{python} {line}").stdout for line in lines if "   ballot count" in line]

    assert [output[:7] for output in outputs] == [b"Ann won", b"Ben won"]


@pytest.mark.long
@pytest.mark.parametrize("for_shell", [extras.for_shell, questions.for_shell])
def test_the_shell_passes_on_each_word(run, tmp_path, for_shell):
    words = ["a b", "jinja2>=3.1", 'say "a&b"', "a b\\", 'a\\"b', "it's", "50%", "^(a|b)", ""]
    (tmp_path / "echo.py").write_text("import json, sys; print(json.dumps(sys.argv[1:]))")
    assert json.loads(run(line=for_shell([sys.executable, "echo.py", *words])).stdout) == words


# ---------------------------------------------------------------- otp check


def write_project(folder, node="release: current", child="args: {port: 1}"):
    (folder / "current").mkdir()
    worker = "import otp\nclass Web(otp.Actor):\n    def __init__(self, port: int): pass\n"
    (folder / "current/web_worker.py").write_text(worker)
    tree = f"id: shop\nnode: {{{node}}}\nchildren: [{{id: web, start: 'web_worker:Web', {child}}}]"
    (folder / "tree.yaml").write_text(tree)


@pytest.mark.long
@pytest.mark.parametrize(("node", "more"), [("release: current", ""), ("", ", cwd: current")])
def test_a_check_finds_the_code_where_a_node_would(run, tmp_path, node, more):
    write_project(tmp_path, node, f"args: {{port: 1}}{more}")
    assert b"ok: 1 child" in run("otp", "check", "tree.yaml").stdout


@pytest.mark.long
def test_a_check_reads_the_classes_of_a_release(run, tmp_path):
    write_project(tmp_path, child="args: {prot: 1}")
    assert b"prot" in run("otp", "check", "tree.yaml", code=2).stderr


@pytest.mark.long
def test_a_check_misses_the_folder_of_a_release(run, tmp_path):
    write_project(tmp_path, node="release: other")
    assert b"there is no release folder" in run("otp", "check", "tree.yaml", code=2).stderr


@pytest.mark.long
def test_a_check_accepts_another_python(run, tmp_path):
    write_project(tmp_path, node=f"release: current, python: '{sys.executable}'")
    assert b"ok: 1 child" in run("otp", "check", "tree.yaml").stdout


@pytest.mark.long
def test_loading_a_release_leaves_the_path_alone(run, tmp_path):
    write_project(tmp_path)
    program = "import otp, sys\npath = [*sys.path]\notp.load('tree.yaml')\nassert sys.path == path"
    (tmp_path / "program.py").write_text(program)
    run("program")


@pytest.mark.long
def test_the_shop_example_passes_its_check(run):
    assert b"ok: " in run("otp", "check", ROOT / "examples/shop/supervisors.yaml").stdout


# ---------------------------------------------------------------- ballot count --page

PAGE = """
import sys, webbrowser
from ballot.cli import main
webbrowser.open = lambda address: print("opened", address, flush=True)
sys.exit(main(["count", "--page"]))
"""


@pytest.fixture(scope="module")
def upload(environ, tmp_path_factory):
    """Sends a file to the page that the command opens. Nothing may stay of it."""
    pytest.importorskip("litestar")
    temporary = tmp_path_factory.mktemp("temporary")
    with subprocess.Popen(
        [sys.executable, "-c", PAGE],
        env={**environ, "TMPDIR": str(temporary)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as page:
        try:
            start = page.stdout.readline() + page.stdout.readline()
            assert "opened" in start, start
            address = start.split()[-1]
            origin = {"origin": address.partition("/office")[0]}
            with httpx.Client(headers=origin, timeout=SECONDS_MAX, trust_env=False) as client:
                assert client.get(address).status_code == 200
                yield lambda name, content: client.post(address, files={"file": (name, content)})

            if os.name == "posix":
                page.send_signal(signal.SIGINT)
                assert page.wait(SECONDS_MAX) == 0
        finally:
            page.kill()
        assert page.stdout.read() == ""
    assert [*temporary.iterdir()] == []


@pytest.mark.long
def test_the_page_counts_a_table(upload):
    assert f"{NAME} won" in upload("votes.csv", VOTES).text


@pytest.mark.long
def test_the_page_counts_a_workbook(upload):
    assert "Ann Ames won" in upload("votes.xlsx", WORKBOOK.read_bytes()).text


@pytest.mark.long
def test_the_page_names_a_broken_file(upload):
    assert "The file was not counted. a.zip" in upload("a.zip", b"PK\x03\x04 cut off").text


def test_the_page_keeps_its_limit_on_the_size_of_a_file(upload):
    # The page closes the connection. If a body were still on its way, the answer could be lost.
    address = upload("votes.csv", VOTES).url
    headers = {
        "Origin": f"http://{address.host}:{address.port}",
        "Content-Type": "multipart/form-data; boundary=B",
        "Content-Length": "20000001",
    }
    with closing(HTTPConnection(address.host, address.port, timeout=SECONDS_MAX)) as connection:
        connection.request("POST", address.path, headers=headers)
        with connection.getresponse() as answer:
            assert answer.status == 413
            assert b"smaller file" in answer.read()
