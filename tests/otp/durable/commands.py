"""Runs the `otp` command in this process."""

import io
from contextlib import redirect_stderr, redirect_stdout
from subprocess import CompletedProcess

from otp.cli import main


def on(node, *words):
    with redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as errors:
        code = main.main([*map(str, words), "--run-dir", node.run_dir])
    return CompletedProcess(words, code, out.getvalue(), errors.getvalue())


def durable(node, *words):
    """Returns the output of an action that must succeed."""
    done = on(node, "durable", *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def files_with(folder, text):
    return [one for one in folder.rglob("*") if one.is_file() and text.encode() in one.read_bytes()]
