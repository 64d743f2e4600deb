"""Project files for the tests of saved sources."""

from __future__ import annotations

import subprocess
from pathlib import Path

from otp.core.protocol.release import Code
from otp.releases import store
from otp.releases.save import Project, project_of, save


def run_git(folder: Path, *words: str) -> None:
    user = ("-c", "user.name=a", "-c", "user.email=a@example.org")
    subprocess.run(["git", *user, *words], cwd=folder, check=True, capture_output=True)


def commit(folder: Path) -> None:
    run_git(folder, "init")
    run_git(folder, "add", "--", ".", ":!*.pyc")
    run_git(folder, "commit", "-m", "a change")


class Disk:
    """The project is in `app/`, and its tree names the module `kiosk`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.run_dir = folder / "run"
        self.run_dir.mkdir()
        self.write("app/kiosk.py")

    def __truediv__(self, name: str) -> Path:
        return self.folder / name

    def write(self, *names: str, text: str = "VERSION = 1\n") -> None:
        for name in names:
            (self / name).parent.mkdir(parents=True, exist_ok=True)
            (self / name).write_text(text)

    def link(self, name: str, target: str) -> None:
        (self / name).unlink(missing_ok=True)
        (self / name).symlink_to(self / target)

    def project(self, *path: str, **options: str) -> Project:
        paths = {name: str(self / value) for name, value in options.items()}
        return project_of([str(self / one) for one in path or ["app"]], ["kiosk"], **paths)

    def save(self, *path: str, **options: str) -> Code:
        return save(self.project(*path, **options), str(self.run_dir))

    def saved(self, code: Code) -> set[str]:
        files = store.Archive(code.file).index.files
        return {str(Path(file).relative_to(self.folder)) for file in files}

    def stored(self, suffix: str = "") -> list[Path]:
        return list(self.run_dir.glob(f"*/*{suffix}"))
