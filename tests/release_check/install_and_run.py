"""Installs the distribution as users do, and runs the README and the demo outside the checkout.

It downloads the newest packages, so its name keeps it out of the other suites. The wheel is built
from the working tree, whereas the git URL installs the last commit.
"""

from __future__ import annotations

import json
import subprocess
import sys
from importlib import metadata
from pathlib import Path
from urllib.request import urlopen

import pytest

import otp
from otp.testing import eventually
from tests.compat.sandbox import sandbox
from tests.installations.install_otp_only import ROOT, Project, check_readme
from tests.support.earlier import git
from tests.support.ports import ports_in_a_row

DEMO_PORTS = 9
SECONDS_MAX = 600


@pytest.fixture
def project():
    with sandbox() as folder:
        assert not folder.is_relative_to(ROOT)
        (folder / "project").mkdir(mode=0o700)
        yield Project(folder / "project", str(folder / "runs"))


def run(project, *command):
    """Unlike `Project.run`, it leaves time to compile a package, or for the demo."""
    options = {"cwd": project.folder, "env": project.environ, "timeout": SECONDS_MAX}
    return subprocess.check_output(command, text=True, **options)


def pip(project, *arguments):
    run(project, sys.executable, "-m", "pip", "--python", project.bin / "python", *arguments)


def check_contents(project):
    (ours,) = metadata.distributions(name="ballot-otp", path=[str(project.packages)])
    assert ours.version == otp.__version__
    tracked = git("HEAD", "ls-files", "otp", "ballot").decode().splitlines()
    assert set(tracked) - set(map(str, ours.files)) == set()

    code = "import ballot, otp; print(ballot.__file__); print(otp.__file__)"
    for file in run(project, "python", "-c", code).splitlines():
        assert Path(file).is_relative_to(project.packages)


def check_demo(project, *options):
    """The demo exits with 0 only if it has counted each ballot once."""
    port = str(ports_in_a_row(DEMO_PORTS))
    output = run(project, project.bin / "ballot", "demo", "--json", "--base-port", port, *options)
    assert json.loads(output)["kills"]


def check_server(project):
    """The README's `ballot serve`, with an address on this machine."""
    port = str(ports_in_a_row(2))
    url = f"http://127.0.0.1:{port}/"
    command = [project.bin / "ballot", "serve", "--url", url, "--port", port]
    command += ["--name", "Lindenhof owners", "--dir", project.folder / "votes"]

    def has_answered_or_exited():
        if server.poll() is not None:
            return True
        with urlopen(url, timeout=SECONDS_MAX) as page:
            return "Lindenhof owners" in page.read().decode()

    with subprocess.Popen(command, cwd=project.folder, env=project.environ) as server:
        try:
            eventually(has_answered_or_exited, within=120, ignoring=(OSError,))
            assert server.poll() is None
        finally:
            server.terminate()
    assert server.returncode == 0


def test_the_wheel_runs_the_readme(project):
    pip(project, "wheel", "--no-deps", ROOT)
    (wheel,) = project.folder.glob("*.whl")
    pip(project, "install", f"{wheel}[web]")

    check_contents(project)
    check_readme(project)
    check_server(project)
    check_demo(project, "--html", "result.html")
    assert "<html" in (project.folder / "result.html").read_text(encoding="utf-8")


def test_the_demo_runs_from_a_git_url_without_extras(project):
    pip(project, "install", f"git+{ROOT.as_uri()}")

    check_contents(project)
    check_demo(project)
