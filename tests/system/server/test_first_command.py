"""The README's command for the server of a club."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.system.elections.clusters import SECONDS_MAX
from tests.system.server.servers import Server

README = Path(__file__).parents[3] / "README.md"


@pytest.mark.long
def test_one_command_starts_the_server_of_a_club(tmp_path):
    (line,) = re.findall(r"`ballot serve (.*?)`", README.read_text(encoding="utf-8"))
    options = [word.replace("~", str(tmp_path)) for word in shlex.split(line)]
    with Server(tmp_path / "votes", *options) as server:
        with urlopen(server.url, timeout=SECONDS_MAX) as page:
            assert options[options.index("--name") + 1] in page.read().decode()
        assert f"reverse_proxy 127.0.0.1:{server.port}" in server.output()
