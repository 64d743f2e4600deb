"""Lists the generated regions of each page, and fills them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from docs.references import client_api, commands, environment, layers, limits, sequences, yaml_files
from docs.references.markdown import Incomplete

DOCS: Final = Path(__file__).resolve().parent.parent
END: Final = "<!-- end of generated text -->"
_REGION: Final = re.compile(rf"^(<!-- generated: (.+?) -->)\n.*?^{END}$", re.MULTILINE | re.DOTALL)


def generate() -> dict[str, str]:
    """Returns the up-to-date text of each page and picture, by its path below docs/."""
    regions = {
        "elections/commands.md": commands.ballot_regions(),
        "elections/election-file.md": yaml_files.election_regions(),
        "elections/node-yaml.md": yaml_files.node_regions(),
        "elections/environment.md": environment.regions(environment.BALLOT),
        "api/ballot-client.md": client_api.regions(),
        "elections/limits.md": limits.regions(limits.BALLOT),
        "otp/commands.md": commands.otp_regions(),
        "otp/environment.md": environment.regions(environment.OTP),
        "otp/limits.md": limits.regions(limits.OTP),
    }
    pages = {
        name: fill(name, (DOCS / name).read_text(encoding="utf-8"), texts)
        for name, texts in regions.items()
    }
    return pages | {"_static/layers.svg": layers.picture()} | sequences.pictures()


def fill(name: str, page: str, regions: Mapping[str, str]) -> str:
    """Replaces the regions of a page. Raises Incomplete unless the page has each exactly once."""
    found = sorted(region[2] for region in _REGION.finditer(page))
    if found != sorted(regions):
        raise Incomplete(f"docs/{name} has the regions {found}, but needs {sorted(regions)}")
    return _REGION.sub(lambda region: f"{region[1]}\n\n{regions[region[2]]}\n\n{END}", page)
