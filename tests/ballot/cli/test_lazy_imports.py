"""The command works with PYTHON_LAZY_IMPORTS=all."""

from tests.ballot.cli.test_count import VOTES
from tests.otp.programs import run_python


def test_it_counts_when_all_imports_are_lazy(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHON_LAZY_IMPORTS", "all")
    (tmp_path / "votes.csv").write_text(VOTES)
    done = run_python("-m", "ballot", "count", "votes.csv", cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    assert "Ben" in done.stdout
