"""What officers and readers do, both to make an archive and to check one."""

from __future__ import annotations

import asyncio
import csv
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from ballot.client import Elections
from ballot.cluster.embedded import find_cluster
from otp.testing import eventually
from tests.compat.elections.checks import differences
from tests.compat.elections.cluster import SECONDS_MAX, Cluster, run
from tests.compat.elections.pages import Browser, fetch
from tests.system.visitors.waits import caught_up


def achieve(cluster: Cluster, wanted: Mapping[str, object], *words: str) -> None:
    """Repeats a command until it succeeds, or until `ballot status` shows what is `wanted`.

    On a busy machine, a command can take effect although its answer comes too late.
    """

    def look() -> object:
        done = cluster.ballot(*words)
        if done.returncode and any(differences(wanted, cluster.json("status")["elections"])):
            return f"ballot {' '.join(words)}: {done}"
        return ""

    caught_up(look)


def result_of(cluster: Cluster, key: str) -> dict[str, Any]:
    """Waits until `ballot results` has an answer."""
    return eventually(
        lambda: cluster.json("results", key),
        within=SECONDS_MAX,
        ignoring=(AssertionError,),
        what=f"the result of {key}",
    )


def voters(cluster: Cluster, codes: Mapping[str, Iterable[str]]) -> dict[str, dict[str, str]]:
    """Returns by election and code the ballot that counts, or why there is none."""

    async def describe(elections: Elections, key: str, code: str) -> str:
        answer = await elections.voter(key, code, timeout=60)
        if hasattr(answer, "reason"):
            return f"refused: {answer.reason}"
        return f"{answer.status}, ballot {answer.present.hex() or 'none'}, closes {answer.closes}"

    async def describe_all() -> dict[str, dict[str, str]]:
        async with Elections(find_cluster(cluster.folder).socket_dirs) as elections:
            return {
                key: {code: await describe(elections, key, code) for code in some}
                for key, some in codes.items()
            }

    return asyncio.run(describe_all())


def links(file: Path) -> dict[str, dict[str, str]]:
    """The lines of a links file by mail address."""
    with file.open(newline="", encoding="utf-8-sig") as lines:
        return {line["email"]: line for line in csv.DictReader(lines)}


def ask(one: Browser, other: Browser, key: str, path: str, button: str, **given: str) -> None:
    """One officer asks for something. Returns when the other one can agree."""

    def look() -> str:
        if other.open(f"/office/{key}").has("confirm"):
            return ""
        page = one.press(one.open(f"/office/{key}{path}"), button, **given)
        if page.has("back"):  # it asks first, such as before it discards a ballot
            page = one.press(page, button)
        return "" if other.open(f"/office/{key}").has("confirm") else str(page)

    caught_up(look)


def confirm(officer: Browser, key: str) -> None:
    """Agrees to the one request that waits."""
    officer.wait_for(f"/office/{key}", "confirm")

    def look() -> str:
        page = officer.open(f"/office/{key}")
        if page.has("confirm"):
            page = officer.press(page, "confirm")
        return str(page) if page.has("confirm") or page.status != 200 else ""

    caught_up(look)


def agree(one: Browser, other: Browser, key: str, path: str, button: str, **given: str) -> None:
    """One officer asks for something, and the other one agrees."""
    ask(one, other, key, path, button, **given)
    confirm(other, key)


def lines_of_table(officer: Browser, key: str) -> list[dict[str, str]]:
    page = officer.press(officer.wait_for(f"/office/{key}/members", "table"), "table", who="all")
    return [*csv.DictReader(page.content.decode("utf-8-sig").splitlines())]


def table(officer: Browser, key: str) -> dict[str, str]:
    """The links of all members of a sealed vote, by name."""
    return {line["name"]: line["link"] for line in lines_of_table(officer, key)}


def make_export(data: Path, browser: Browser, path: str, name: str) -> None:
    """Saves a site's export in `files`, once all communities have signed it with their old keys."""
    file = data / "files" / name

    def look() -> None:
        file.write_bytes(browser.open(path).content)
        run("verify", str(file), "--all", "--fingerprints", str(data / "files" / "communities.txt"))

    caught_up(look)


def definition(site: str, key: str) -> object:
    return fetch(f"{site}/api/elections/{key}").json["definition"]


def history(site: str, key: str) -> dict[str, dict[str, Any]]:
    """All changes of an election by number, without their sentences, which may change."""
    changes = fetch(f"{site}/api/elections/{key}/history").json["changes"]
    return {
        f"{change['election']} {change['number']}": {**change, "text": ""} for change in changes
    }
