"""A server reads its code through the link at each request, as php-fpm may behind nginx."""

from __future__ import annotations

import re
import shlex
import sys

import pytest

from tests.support.ports import ports_in_a_row
from tests.system.help import PATIENCE_SECONDS

pytestmark = pytest.mark.long

SERVER = """
import http.server, os, sys
if os.path.exists("crashes"):
    sys.exit(1)
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(500 if os.path.exists(sys.argv[2] + "/broken") else 200)
        self.end_headers()
print("listening", flush=True)
http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""


def run_second_release(project, root, probe="liveness"):
    """Starts release 1, and deploys release 2. The server reads the folder `root`."""
    for version in (1, 2, 3):
        (project.release(version) / "server.py").write_text(SERVER)
    port = ports_in_a_row(1)
    url = f"http://127.0.0.1:{port}/"
    command = [sys.executable, "-S", "server.py", str(port), str(root)]
    web = {"id": "web", "command": command, "cwd": "current", "ready": {"log": "listening"}}
    web["update"] = {"stable_for": 2}
    if probe == "liveness":
        web["liveness"] = {"http": url, "interval": 0.2, "timeout": PATIENCE_SECONDS}
    else:
        web["ready"] = {"http": url, "timeout": 3}
    project.run(web, production=True)
    assert project.deploy(project.folder / "releases/2").state == "done"


@pytest.mark.parametrize(
    ("probe", "words", "goal"),
    [
        ("liveness", ["rollback"], "1"),
        ("liveness", ["deploy", "releases/3"], "3"),
        ("ready", ["rollback"], "1"),
    ],
)
@pytest.mark.sampled(2)
def test_the_advice_names_the_link_and_leads_to_a_good_release(
    project, tmp_path, probe, words, goal
):
    link = project.folder / "current"
    # The tree must not name the link, or the node would replace it with the release's folder.
    (tmp_path / "site").symlink_to(link)
    run_second_release(project, "../../site", probe)
    (project.folder / "releases/2/broken").touch()

    failed = project.otp(*words, "--name", "shop")
    advice = failed.stderr.splitlines()[-1]
    assert failed.returncode == 1 and str(link) in advice, failed.stderr
    stop, start = map(shlex.split, re.findall(r"`otp ([^`]*)`", advice))
    assert stop[-2:] == start[-2:] == ["--name", "shop"]

    for command in (stop, words, start, ["restart", "web", "--rolling"]):
        done = project.otp(*command)
        assert done.returncode == 0, done.stderr
    assert link.resolve().name == goal


@pytest.mark.parametrize(
    ("probe", "files"),
    [
        ("liveness", "1/broken"),
        ("ready", "1/broken"),
        ("liveness", "1/crashes 2/broken"),
        ("liveness", "1/crashes 2/crashes"),
    ],
)
@pytest.mark.sampled(3)
def test_other_failures_of_a_rollback_do_not_blame_the_link(project, probe, files):
    run_second_release(project, ".", probe)
    for name in files.split():
        (project.folder / "releases" / name).touch()

    info = project.rollback()

    assert info.state == "failed"
    assert str(project.folder / "current") not in info.deploy.next_step
