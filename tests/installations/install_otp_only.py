"""`make test-otp-only`: installs deploy/otp-only as users do, and runs the README's examples.

It downloads packages, so its name keeps it out of the other suites. The wheel is built from the
working tree, whereas the git URL installs the last commit.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import venv
from importlib import metadata
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

import otp
from tests.support.ports import ports_in_a_row

ROOT = Path(__file__).resolve().parents[2]
README = (ROOT / "README.md").read_text(encoding="utf-8")
START = (ROOT / "docs/otp/getting-started.md").read_text(encoding="utf-8")
DURABLE = (ROOT / "docs/otp/durable.md").read_text(encoding="utf-8")
PACKAGES_MAX = 11
COMMAND_SECONDS_MAX = 110


class Project:
    """A user's folder outside the checkout, with an empty virtual environment."""

    def __init__(self, folder, runs):
        self.folder = folder
        self.bin = folder / "venv/bin"
        venv.create(self.bin.parent, symlinks=True)
        (self.packages,) = folder.glob("venv/lib/*/site-packages")
        self.environ = {k: v for k, v in os.environ.items() if not k.startswith(("PYTHON", "OTP_"))}
        self.environ |= {
            "PATH": f"{self.bin}{os.pathsep}{os.environ['PATH']}",
            "OTP_RUNS_DIR": runs,
            "XDG_STATE_HOME": str(folder / "state"),
        }

    def run(self, *command, codes=(0,)):
        done = subprocess.run(
            command,
            cwd=self.folder,
            env=self.environ,
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS_MAX,
            check=False,
        )
        assert codes is None or done.returncode in codes, f"{command}\n{done.stdout}{done.stderr}"
        return done

    def pip(self, *arguments):
        options = ("--disable-pip-version-check", "--python", self.bin / "python")
        self.run(sys.executable, "-m", "pip", *options, *arguments)

    def install(self, source):
        self.pip("install", "--no-compile", "-c", ROOT / "requirements.lock", source)


@pytest.fixture
def project(tmp_path):
    with TemporaryDirectory(prefix="otp") as runs:
        yield Project(tmp_path, runs)


def examples(language, page=README):
    return re.findall(rf"^```{language}\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)


def check_contents(project):
    installed = {d.name: d for d in metadata.distributions(path=[str(project.packages)])}
    assert len(installed) <= PACKAGES_MAX, sorted(installed)
    ours = installed["ballot-otp-only"]
    assert ours.version == otp.__version__
    assert ours.read_text("licenses/LICENSE") == (ROOT / "LICENSE").read_text(encoding="utf-8")
    assert {"otp/py.typed", "otp/web/templates/page.html"} <= set(map(str, ours.files))
    assert [file for file in ours.files if file.suffix == ".pyc"] == []
    # This also proves that the checkout is not on the path.
    assert "No module named" in project.run("python", "-c", "import ballot", codes=(1,)).stderr


def check_readme(project):
    app, *scripts = examples("python")
    assert scripts
    port = f":{ports_in_a_row(1)}"
    (project.folder / "app.py").write_text(app)
    (project.folder / "cart.py").write_text(examples("python", START)[-1])
    (project.folder / "shop.yaml").write_text(examples("yaml")[0].replace(":8000", port))
    # gunicorn keeps its own environment, so it cannot supply a package that we forgot.
    (project.bin / "gunicorn").symlink_to(Path(sys.executable).with_name("gunicorn"))
    session = "".join([*examples("console"), examples("console", START)[-1]])
    shell = ("env", "no_proxy=*", f"HOME={project.folder}", "bash", "-c")
    try:
        for step in session.replace(":8000", port).split("$ ")[1:]:
            line, _, shown = step.partition("\n")
            output = project.run(*shell, line).stdout
            assert output == shown or not shown, line
    finally:
        project.run(*shell, "otp stop", codes=None)
    for script in [*scripts, examples("python", DURABLE)[0]]:
        (project.folder / "example.py").write_text(script)
        project.run("python", "example.py")


def test_from_a_wheel_and_then_with_extras(project):
    project.pip("wheel", "--no-deps", ROOT / "deploy/otp-only")
    (wheel,) = project.folder.glob("*.whl")
    project.install(wheel)
    check_contents(project)
    check_readme(project)

    certs = ("otp", "certs", "certs", "--node", "a")
    assert "pip install 'cryptography>=" in project.run(*certs, codes=(1,)).stderr
    project.install(f"{wheel}[certs,etcd,web]")
    project.run(*certs)
    project.run("python", "-c", "import otp.copies.etcd, otp.web.site")


def git_urls():
    """The sources that "Getting started" installs without a clone."""
    shown = re.findall(r'pip install "([^"]*git\+URL[^"]*)"', START)
    return [source.replace("URL", ROOT.as_uri()) for source in shown]


def test_the_full_distribution_from_a_git_url(project):
    full, _ = git_urls()
    project.pip("install", "--no-compile", "--no-deps", full)
    (installed,) = metadata.distributions(path=[str(project.packages)])
    assert installed.name == "ballot-otp"
    assert {"otp/__init__.py", "ballot/__init__.py"} <= set(map(str, installed.files))
    assert (project.bin / "otp").exists() and (project.bin / "ballot").exists()


def test_from_a_git_url(project):
    _, alone = git_urls()
    project.install(alone)
    check_contents(project)
    check_readme(project)
