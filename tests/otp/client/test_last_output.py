"""The error of a failed restart has the program's last lines."""

import pytest
import yaml

from otp.testing import eventually

SCRIPT = '[ "$KEY" = bad ] && { seq 9; exit 1; }; echo fine; touch up; exec sleep 1000'


@pytest.mark.long
@pytest.mark.parametrize("probe", [{}, {"ready": {"log": "fine"}}])
def test_a_failed_restart_shows_the_output_of_the_new_version(
    otp_main, project, probe, monkeypatch
):
    web = {"id": "web", "command": ["sh", "-c", SCRIPT], "cwd": ".", "env_file": "env", **probe}
    tree = {"id": "shop", "update": {"stable_for": "10m"}, "children": [web]}
    (project / "tree.yaml").write_text(yaml.dump(tree))
    (project / "env").write_text("KEY=good\n")
    with monkeypatch.context() as patch:  # the long trial is meant for the restart
        patch.setattr("otp.cli.run._confirm", lambda *arguments: None)
        assert otp_main("run", "-d", "tree.yaml").returncode == 0
    try:
        eventually((project / "up").exists)
        (project / "env").write_text("KEY=bad\n")
        error = otp_main("restart", "web", "--rolling").stderr
        assert error.endswith("running again; last output: 5 | 6 | 7 | 8 | 9\n")
    finally:
        otp_main("stop")
