"""A `stop_command` belongs to the process that it stops, whatever an update changes."""

import pytest

from otp.testing import eventually
from tests.system.help import PATIENCE_SECONDS, lines

pytestmark = pytest.mark.long

DB = {"id": "db", "command": ["sleep", "600"]}


def test_each_command_runs_that_of_the_old_release(project):
    log = project.folder / "log"
    for version in (1, 2):
        script = f"echo {version} $(basename $(pwd -P)) $1 | tee -a {log}; kill $OTP_PID"
        (project.release(version) / "stop.sh").write_text(script)
    stop = ["sh", f"{project.folder}/current/stop.sh", "r{replica}"]
    db = DB | {"cwd": "current", "stop_command": stop, "replicas": 2, "shutdown": "1m"}
    project.run(db)

    def stops_of(*words):
        log.write_text("")
        done = project.otp(*words)
        assert done.returncode == 0, done.stderr
        return list(lines(log))

    assert stops_of("scale", "db", "1") == ["1 1 r1"]
    project.tree(db | {"replicas": 1})  # a deploy applies the file
    assert stops_of("deploy", "releases/2") == ["1 1 r0"]
    assert stops_of("restart", "--rolling", "db") == ["2 2 r0"]
    assert stops_of("rollback") == ["2 2 r0"]
    eventually(lambda: "2 2 r0" in project.otp("logs", "db/0").stdout, within=PATIENCE_SECONDS)

    project.tree(db | {"replicas": 1, "stop_command": [*stop[:2], "new"]})
    assert stops_of("reload") == ["1 1 r0"]
    assert stops_of("stop") == ["1 1 new"]
