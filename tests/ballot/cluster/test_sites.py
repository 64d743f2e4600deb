"""The start of the sites of an embedded cluster, with programs in their place."""

from __future__ import annotations

from contextlib import closing

import otp
from ballot.cluster import sites
from otp.testing import eventually


def test_a_site_that_misses_its_first_start_is_tried_again(otp_start, tmp_path, monkeypatch):
    def site(name, script):
        command = ["sh", "-c", f"{script} && echo up && exec sleep 600"]
        return otp.ChildSpec(name, command=command, cwd=str(tmp_path), ready={"log": "up"})

    monkeypatch.setattr(sites, "PAUSE_SECONDS_FIRST", 0.01)
    host = otp_start(
        otp.Supervisor("ballot", [otp.Supervisor(sites.GROUP)]), logs=otp.LogOptions(output="none")
    )
    group = [site("CA", "test -e mended"), site("MI", "(test -e tried || ! touch tried)")]
    tree = otp.Supervisor("ballot", [otp.Supervisor(sites.GROUP, group)])
    with closing(sites.Sites({})) as started:
        started.start(otp.Node(host.run_dir), tree)
        started.join()
        assert [*started.problems] == ["CA"]
        (tmp_path / "mended").touch()
        eventually(lambda: not started.problems, within=60)
    assert {child.id for child in host.which_children(sites.GROUP)} == {"CA", "MI"}
