"""Drafts, and the fixture `ann`, who sends them. It needs `site` from anns_site.py."""

from __future__ import annotations

import msgspec
import pytest

from ballot.office.draft.form import DraftForm, QuestionForm
from tests.ballot.office.mails import KEY

PAGE = f"/office/{KEY}"
CONFIRMED = {"asked": "list", "answer": "save"}
"""The fields with which a list of members replaces the saved one."""
MOTION = QuestionForm(title="A new boat?")


@pytest.fixture
def ann(site):
    """The browser of an officer, and the store of her site."""
    client, office = site
    return client, office.store


def ranking(number, name="Кандидат {}"):
    """Returns a question whose candidates differ only in letters that are not Latin."""
    names = (name.format(chr(0x4E00 + n)) for n in range(number))
    return QuestionForm(title="Who?", method="irv", candidates="\n".join(names))


def paper_with(*questions, **more):
    return DraftForm(**{"title": "Board", "questions": questions or (MOTION,), **more})


def send(ann, paper, action="save"):
    client, store = ann
    form = {**msgspec.structs.asdict(paper), "action": action, "revision": store.vote(KEY).revision}
    for number, question in enumerate(form.pop("questions"), start=1):
        form |= {f"{name}{number}": text for name, text in msgspec.to_builtins(question).items()}
    return client.post(f"{PAGE}/paper", data=form)
