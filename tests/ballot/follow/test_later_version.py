"""Following a site whose vote has a rule from a later version."""

from __future__ import annotations

import msgspec
import pytest

from ballot.follow.site_client import SiteClient, Unavailable
from tests.ballot.follow.fake_site import KEY, FakeSite


@pytest.mark.long
def test_an_unknown_rule_is_named_with_the_way_out() -> None:
    with FakeSite() as site:
        client = SiteClient([site.url], report=print)
        details = msgspec.to_builtins(client.details(KEY))
        details["definition"]["contest"]["rules"]["cap"] = 2
        site.answers[f"/api/elections/{KEY}"] = 200, {}, msgspec.json.encode(details)

        with pytest.raises(Unavailable, match=r"`cap`.* later version"):
            client.details(KEY)
