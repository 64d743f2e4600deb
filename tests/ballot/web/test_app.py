"""A site whose cluster does not answer. `tests/system/sites/` has those with elections."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from ballot.election.projections import Figures
from ballot.web.base.cluster_reader import ClusterReader, KnownElection
from ballot.web.base.streams import Feed, TooManyReaders
from otp.replication.messages import Record
from otp.testing import eventually
from tests.ballot.samples import definition

if TYPE_CHECKING:
    from litestar.testing import TestClient

NOWHERE = Record(0, "", (), "pending", None, 0, "")
CANNOT = "This site cannot reach its elections at the moment."


@pytest.fixture
def client(tmp_path: Path) -> Iterator[TestClient[Any]]:
    """A client of a site that runs in this process."""
    testing = pytest.importorskip("litestar.testing")
    from ballot.web.app import application

    site = application(ClusterReader("MI", tmp_path))
    with testing.TestClient(site, base_url="http://127.0.0.1") as client:
        yield client


@pytest.mark.long
@pytest.mark.parametrize(
    ("path", "status", "text"),
    [
        ("/", 200, CANNOT),
        ("/elections/lake/site", 503, CANNOT),
        ("/api/elections", 503, CANNOT),
        ("/api/elections/lake/site/results", 503, CANNOT),
        ("/nothing", 404, "There is no page at this address."),
        ("/health", 200, "ok"),
    ],
)
def test_without_a_cluster_a_site_says_so(
    client: TestClient[Any], path: str, status: int, text: str
) -> None:
    answer = client.get(path)
    assert answer.status_code == status
    assert text in answer.text and "Traceback" not in answer.text


TYPES = {"string": str, "integer": int}


def let_it_fail(status: str, patch: pytest.MonkeyPatch) -> None:
    """Makes each part of the API answer with this error."""
    from litestar.exceptions import ValidationException

    causes = {
        "400": ValidationException("no such page"),
        "403": KnownElection(
            "lake/site", NOWHERE, definition("irv", roll="shares"), Figures("closed")
        ),
        "404": None,  # there is no such election
        "409": KnownElection("lake/site", NOWHERE, definition("irv"), Figures("voided")),
        "500": RuntimeError("a mistake"),
        "503": TooManyReaders(),  # for events; without a cluster, the others answer 503 anyway
    }

    def find(*_: object) -> Any:
        if isinstance(cause := causes[status], Exception):
            raise cause
        return cause

    patch.setattr(Feed, "subscribe", find)
    if status != "503":
        patch.setattr(
            ClusterReader, "connected", property(lambda _: True, lambda *_: None), raising=False
        )
        patch.setattr(ClusterReader, "elections", find)
        patch.setattr(ClusterReader, "election", find)
        patch.setattr(ClusterReader, "paper", lambda *_: None)


@pytest.mark.long
def test_each_error_that_the_api_describes_is_what_the_site_answers(
    client: TestClient[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    description = client.get("/api/openapi.json").json()
    described = {
        (path, status): answer
        for path, methods in description["paths"].items()
        for status, answer in methods["get"]["responses"].items()
        if status != "200"
    }
    assert {status for _, status in described} == {"400", "403", "404", "409", "500", "503"}
    assert all((path, "500") in described and (path, "503") in described for path, _ in described)
    for (path, status), expected in described.items():
        with monkeypatch.context() as patch:
            let_it_fail(status, patch)
            answer = client.get(path.format(facility="lake", id="site", name="votes"))
        assert (path, str(answer.status_code)) == (path, status)
        schema = expected["content"][answer.headers["content-type"]]["schema"]
        if "$ref" in schema:
            schema = description["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
        fields = answer.json()
        assert "error" in fields
        for name in schema["required"]:
            assert isinstance(fields[name], TYPES[schema["properties"][name]["type"]])


@pytest.mark.parametrize(
    ("site", "query", "text"),
    [
        ("", "", "Is my vote secret?"),
        ("", "?lang=pl", "Czy mój głos jest tajny?"),
        ("de", "", "Ist meine Stimme geheim?"),
        ("de", "?lang=../pl", "Ist meine Stimme geheim?"),
        ("de", f"?lang={'x' * 900}", "Ist meine Stimme geheim?"),
        ("de", "?lang=en", "Is my vote secret?"),
    ],
)
def test_the_link_or_the_site_decides_the_language(
    tmp_path: Path, site: str, query: str, text: str
) -> None:
    """Not the browser: who helps on the phone must see the same page."""
    testing = pytest.importorskip("litestar.testing")
    from ballot.web.app import application

    with testing.TestClient(
        application(ClusterReader("MI", tmp_path), language=site), base_url="http://127.0.0.1"
    ) as client:
        headers = {"accept-language": "fr"}
        assert f"<h1>{text}</h1>" in client.get(f"/secrecy{query}", headers=headers).text
        program = client.get(f"/api/elections/lake/no{query}", headers=headers).text
        assert "This site cannot reach its elections at the moment." in program


def test_a_wrong_request_has_the_fields_that_the_framework_describes(client, monkeypatch):
    from litestar.exceptions import HTTPException

    def refuse(self):
        raise HTTPException("no such page", status_code=400)

    monkeypatch.setattr(ClusterReader, "elections", refuse)
    answer = client.get("/api/elections")
    assert answer.json() == {"error": "no such page", "status_code": 400, "detail": "no such page"}


def test_a_fault_of_the_site_is_an_error_without_details(
    client: TestClient[Any], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def fail(self: ClusterReader) -> None:
        raise RuntimeError("a mistake")

    monkeypatch.setattr(ClusterReader, "elections", fail)
    answer = client.get("/api/elections")
    assert answer.status_code == 500
    assert answer.json() == {"error": "Something went wrong on this site. Its log has the details."}
    assert "RuntimeError: a mistake" in capsys.readouterr().err


def test_a_site_that_reads_no_more_changes_is_restarted(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def fail(self: ClusterReader) -> None:
        raise RuntimeError("a mistake")

    monkeypatch.setattr(ClusterReader, "run", fail)
    testing = pytest.importorskip("litestar.testing")
    from ballot.web.app import application

    site = application(ClusterReader("MI", tmp_path))
    with testing.TestClient(site, base_url="http://127.0.0.1") as client:
        eventually(lambda: client.get("/health").status_code == 503)
    assert "RuntimeError: a mistake" in capsys.readouterr().err
