"""`ballot serve` with an open secret vote: writes its folder, its key folder and a backup."""

import json
from pathlib import Path

from tests.compat.stores.server import back_up
from tests.system.server.servers import CODE, Server
from tests.system.server.test_backup_journey import act, sealed
from tests.system.visitors import waits
from tests.system.visitors.officers import Browser
from tests.system.visitors.secret_votes import SecretVote

YES, NO = [[1, 0, 0]], [[0, 1, 0]]


def make_secret_server(folder: Path) -> None:
    """Three of the five members vote."""
    folder.mkdir(parents=True)
    with Server(folder / "votes") as server:
        link = server.ballot("officer", "Ann").stdout.split()[-1]
        ann = Browser(server, CODE, link)
        path, key, codes = sealed(server, ann, "Roof", secret="1")
        waits.keys_exchanged(server, [key])
        act(ann, path, "open")
        SecretVote.of_officers(server, key, codes=codes[:3]).cast(YES)
        back_up(server, folder / "votes.backup")
    (folder / "votes.log").unlink()
    vote = {"link": link, "path": path, "key": key, "codes": codes[3:]}
    (folder / "vote.json").write_text(json.dumps(vote))
