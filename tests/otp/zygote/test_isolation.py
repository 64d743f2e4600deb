"""PID namespaces, without creating one."""

from __future__ import annotations

import os

import pytest

from otp.zygote import isolation
from tests.support.forks import forks_with_threads


def test_the_outer_pid_comes_from_the_given_proc(monkeypatch: pytest.MonkeyPatch) -> None:
    proc = os.open("/proc", os.O_RDONLY)
    monkeypatch.setenv(isolation.VARIABLE, str(proc))
    outer = isolation.OuterPids()
    assert isolation.VARIABLE not in os.environ
    assert outer.of(os.getpid()) == os.getpid()
    assert not os.get_inheritable(proc)
    outer.prepare_exec()
    assert os.environ[isolation.VARIABLE] == str(proc) and os.get_inheritable(proc)
    monkeypatch.delenv(isolation.VARIABLE)
    assert outer.fds() == [proc]
    os.close(proc)


@forks_with_threads
def test_a_problem_comes_with_a_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse() -> None:
        raise PermissionError(1, "unshare: Operation not permitted")

    monkeypatch.setattr(isolation, "_create_namespace", refuse)
    found = isolation.problem()
    assert "not permitted here (unshare: Operation not permitted)" in found
    assert "user namespaces" in found


def test_only_a_node_can_start_the_keeper(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.argv", ["otp.zygote.isolation"])
    with pytest.raises(SystemExit, match="started by a node"):
        isolation.main()
