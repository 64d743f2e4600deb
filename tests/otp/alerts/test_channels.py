"""The ways in which a ping fails, and the environment of the command."""

import pytest

from otp.alerts.channels import Command, ping
from otp.core.imports.importer import with_python_path
from otp.core.tree import AlertConfig
from tests.otp.alerts.monitor import SECRET

SECONDS = 30


@pytest.mark.parametrize(
    ("status", "body", "error"),
    [
        (200, b"OK", ""),
        (500, b"", "HTTP status 500"),
        (302, b"", "HTTP status 302"),
        (200, b"OK (not found)", "the monitor has no check with this URL"),
    ],
)
def test_only_a_plain_success_counts(monitor, status, body, error):
    monitor.status, monitor.body = status, body
    assert ping(AlertConfig(monitor.url), SECONDS) == error
    assert monitor.pings == [f"/{SECRET}"]


# On a busy machine, the signal can come before the socket has an owner. Its finalizer closes it.
@pytest.mark.filterwarnings("ignore:unclosed <socket:ResourceWarning")
def test_an_endless_answer_is_cut_off(monitor):
    monitor.drips = True
    assert ping(AlertConfig(monitor.url), 0.1) == "no answer within 0.1 s"


def test_the_file_is_read_for_each_ping_and_never_quoted(monitor, tmp_path):
    file = tmp_path / "url"
    config = AlertConfig(ping_file=str(file))
    assert "cannot read" in ping(config, SECONDS)
    for text in (SECRET, f"{monitor.url} x", f"http://127.0.0.1:{SECRET}/"):
        file.write_text(text)
        error = ping(config, SECONDS)
        assert error
        assert SECRET not in error
    file.write_text(f"{monitor.url}\n")
    assert ping(config, SECONDS) == ""


@pytest.mark.parametrize("users", [{}, {"PYTHONPATH": "/srv/lib"}])
def test_the_command_gets_the_python_path_of_the_user_and_not_of_the_node(monkeypatch, users):
    for name, value in with_python_path(users).items():
        monkeypatch.setenv(name, value)
    command = Command(["sh", "-c", 'echo "${PYTHONPATH-unset}" >&2; exit 1'], SECONDS)
    command.end_leftovers = lambda wait=False: None  # it would kill all children of pytest

    with command._pipes:
        error = command.run("", {})

    assert error == f"exit code 1: {users.get('PYTHONPATH', 'unset')}"
