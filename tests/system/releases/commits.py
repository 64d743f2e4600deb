"""An app that reports what it has read from each of its files, and random commits to it."""

from __future__ import annotations

import json
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.system.help import PATIENCE_SECONDS

Files = dict[str, str]
"""The text of each file, by its path in the project."""

READER = """
import functools, importlib.machinery, os, pkgutil, sys

import eager, plugins

FOLDER = os.path.dirname(__file__)


class Hook(importlib.machinery.SourceFileLoader):
    '''Replaces the loader of a module, as typeguard does.'''

    @classmethod
    def find_spec(cls, name, path, target=None):
        if name == "hooked":
            spec = importlib.machinery.PathFinder.find_spec(name, path)
            spec.loader = cls(name, spec.origin)
            return spec


@functools.cache
def read(name):
    with open(f"{FOLDER}/{name}") as file:
        return file.read()


sys.meta_path.insert(0, Hook)
read("at_import.html")
read(".env")


def start():
    read("at_start.html")
    seen = {"eager.py": int(eager.VALUE), "child.env": int(os.environ["VALUE"])}
    for plugin in pkgutil.iter_modules(plugins.__path__):
        seen[f"plugins/{plugin.name}.py"] = importlib.import_module(f"plugins.{plugin.name}").VALUE
    return seen


def report(seen):
    import hooked, lazy

    with open(f"{FOLDER}/calls.log", "a") as log:  # must not make the next deploy replace us
        log.write("call\\n")
    names = [".env", "at_import.html", "at_start.html", "at_call.html"]
    data = {name: read(name) for name in names}
    return {**seen, **data, "lazy.py": lazy.VALUE, "hooked.py": hooked.VALUE}
"""
ACTOR = """
import otp, reader


class Reader(otp.Actor):
    def __init__(self):
        self.seen = reader.start()

    def report(self):
        return reader.report(self.seen)
"""
TEMPLATES = ("at_import.html", "at_start.html", "at_call.html")
PLUGINS = ("plugins/card.py", "plugins/cash.py", "plugins/gift.py")
REQUIRED = ("eager.py", "lazy.py", "hooked.py", ".env", "child.env", *TEMPLATES)
FIRST: Files = {
    "reader.py": READER,
    "shop.py": ACTOR,
    "plugins/__init__.py": "",
    **dict.fromkeys([*REQUIRED, PLUGINS[0]], "VALUE=10000"),
}
FAULTS = (
    {"eager.py": "VALUE=("},
    {"eager.py": "VALUE=None"},
    {"child.env": "VALUE=ten"},
    {"plugins/broken.py": "raise KeyError('broken')"},
)


def edited(files: Files, choices: random.Random) -> Files:
    """Changes, adds or deletes a file or two. Sizes stay the same, which misleads caches."""
    files = dict(files)
    for name in choices.sample([*REQUIRED, *PLUGINS], choices.randint(1, 2)):
        if name in PLUGINS and name in files and choices.random() < 0.5:
            del files[name]
        else:
            files[name] = f"VALUE={choices.randrange(10_001, 100_000)}"
    return files


def differences(first: dict, second: dict) -> set[str]:
    return {name for name in first | second if first.get(name) != second.get(name)}


def check_out(folder: Path, files: Files, *, previous: Files) -> None:
    """Touches only the files that differ, as git does."""
    for name in differences(files, previous):
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if name in files:
            path.write_text(files[name])
        else:
            path.unlink()


def fresh_report(files: Files) -> dict:
    """Returns the answer of a new Python, without otp, in a clean checkout."""
    code = "import json, reader; print(json.dumps(reader.report(reader.start())))"
    with tempfile.TemporaryDirectory() as folder:
        check_out(Path(folder), files, previous={})
        output = subprocess.check_output(
            [sys.executable, "-ESc", code],
            cwd=folder,
            env={**os.environ, "VALUE": files["child.env"].removeprefix("VALUE=")},
            timeout=PATIENCE_SECONDS,
        )
    return json.loads(output)


def commit_all(folder: Path) -> None:
    """Commits to `main`, whatever the user's git settings. Creates the repository if necessary."""
    env = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
    git = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.org", "-c", "gc.auto=0"]
    commands = ["add -A", "commit -q --allow-empty -m Change"]
    if not (folder / ".git").exists():
        commands.insert(0, "init -q -b main")
    for command in commands:
        subprocess.check_call(
            [*git, *command.split()], cwd=folder, env=env, timeout=PATIENCE_SECONDS
        )
