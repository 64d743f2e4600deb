"""The ballot page of a secret vote. The browser sends envelopes, and neither code nor choice.

The voter is the public key that belongs to the code. The page "Is this your ballot?" has the ids of
the ballots that the new ones replace, and the script adds the choices and the envelopes. "Is my
ballot in the box?" and the number of the ballot come from the copy of this community: a dishonest
writer would always say what the member expects.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

import msgspec
from litestar import Response
from litestar.exceptions import ServiceUnavailableException

from ballot.election.envelopes import envelope_bytes, short_number, voter_hash
from ballot.election.messages import COMMAND_ID_BYTES, CastEnvelope, Contest, Step
from ballot.election.paper_ballots import ON_PAPER
from ballot.election.validation import KIND_OF_METHOD
from ballot.i18n.language import Spoken, say
from ballot.report.html import Site
from ballot.report.names import candidate_names, visible
from ballot.web.base.cluster_reader import KnownElection
from ballot.web.base.forms import Form
from ballot.web.base.responses import NO_CACHE, html
from ballot.web.voting import TEMPLATES
from ballot.web.voting import voter_texts as texts
from ballot.web.voting.ballot_form import CodeError, FormError, first, kind_of, most_marks
from ballot.web.voting.ballot_page import (
    VOTER,
    BallotPage,
    BallotQuestion,
    ReviewedQuestion,
    WriterClient,
    note_of,
)
from ballot.web.voting.ballot_states import Name

MARK_MAX = 255
"""A mark in an envelope is one byte."""
_PUBLIC_KEY = re.compile("[0-9a-f]{64}")


def voter_key(form: Form) -> str | None:
    """Returns the public key of the voter who has sent a form, or None if it has no valid one."""
    key = first(form, "voter")
    return key if _PUBLIC_KEY.fullmatch(key) else None


class MarkLimits(msgspec.Struct, frozen=True):
    """The marks that `envelopes.choice_of` accepts, for a browser that looks into an envelope.

    - candidates: the number of marks
    - highest: the limit of each one
    - chosen, different: how many may be above 0, and how many different values these may have
    """

    candidates: int
    highest: int
    chosen: int
    different: int


def mark_limits(contest: Contest) -> MarkLimits:
    """Returns the limits of a contest as it was sealed."""
    count = len(contest.candidates)
    match KIND_OF_METHOD[contest.method]:
        case "r":
            return MarkLimits(count, MARK_MAX, count, contest.max_ranks or count)
        case "s":
            return MarkLimits(count, most_marks(contest), count, count)
        case _:
            return MarkLimits(count, 1, contest.choices_limit, 1)


class SecretQuestion(msgspec.Struct, frozen=True):
    """A question, as the browser needs it to seal the ballot.

    - ids, names: the candidates, in the order of the marks
    - most: the limit of ranks or choices, or the best score
    - too_many, same_rank: what is wrong with a ballot that has too many marks, or a rank twice
    - limits: what the count accepts, which is more than the ballot page does
    - outer, inner: the public keys of the envelopes
    - scores: each possible score in words, from 0 on
    - withdrawn: the ids of those who no longer stand
    """

    number: int
    key: str
    kind: str
    most: int
    ids: tuple[str, ...]
    names: tuple[str, ...]
    too_many: str
    same_rank: str
    limits: MarkLimits
    outer: str
    inner: str
    scores: tuple[str, ...] = ()
    withdrawn: tuple[str, ...] = ()


class SecretBallotPage(BallotPage):
    """Handles one request to the ballot page of a secret vote.

    `keys` are those of the envelopes, by question.
    """

    def __init__(
        self,
        key: str,
        questions: Sequence[KnownElection],
        writer_client: WriterClient,
        form: Form,
        keys: Sequence[Mapping[Step, bytes]],
        is_counted: Callable[[KnownElection], bool],
    ) -> None:
        super().__init__(key, questions, writer_client, form, is_counted)
        sealed = [_question(*each) for each in zip(self.questions, keys, strict=True)]
        self.secret = json.dumps(msgspec.to_builtins(sealed))  # ASCII, which stays as it is

    def _valid_code(self) -> str:
        """Returns the public key of the voter. Raises FormError."""
        if (key := voter_key(self._form)) is None:
            raise CodeError(say(texts.NO_CODE))
        return key

    async def _status(self, *, has_choices: bool = False) -> Response[str]:
        """Says which ballots the own copy has, and whether they are those of the link."""
        present = await asyncio.gather(*map(self._ballot, self.questions))
        if not any(present):
            await self._voters()  # whether the code is valid
        elif any(each.stage.group != "Results" for each in self.questions):
            with suppress(FormError, ServiceUnavailableException):  # no writer can hide a number
                await self._voters()  # whether voting has opened or closed
        # After the close, nobody can look into an envelope, or vote again.
        cast = [self._bytes("id", q.number) if q.stage.is_open else b"" for q in self.questions]
        self._receipt = self._receipt_of(present)
        line = ""
        if any(cast) and any(present):
            same = all(a == b for a, b in zip(cast, present, strict=True) if a)
            line = say(texts.SAME_THERE if same else texts.OTHER_THERE)
        return self.choose(fates=self._fates_in_box(present, has_choices), line=line)

    def _number(self, id: bytes) -> str:
        return short_number(id)

    async def _ballot(self, question: BallotQuestion) -> bytes:
        """Returns the id of the ballot that counts in the own copy, or nothing."""
        voter = voter_hash(bytes.fromhex(self._valid_code()))
        found = await self._writers.present(question.known, voter)
        return b"" if found == ON_PAPER else found

    async def _check(self) -> Response[str]:
        """The second step. The browser adds what it has to show, and the envelopes."""
        voters = await self._voters()
        asked = self._asked()
        if not asked:
            return await self._status(has_choices=True)
        self._receipt = self._receipt_of([voter.present for voter in voters])
        present = [voters[each.number - 1].present for each in asked]
        hidden = [("voter", self._valid_code())]
        hidden += [
            (f"replaces{each.number}", ballot.hex())
            for each, ballot in zip(asked, present, strict=True)
        ]
        state: Name = "earlier counts" if any(present) else "no ballot"
        return self._page("confirm", state=state, shown=self.shown(asked), hidden=hidden)

    def shown(self, asked: Sequence[BallotQuestion]) -> list[ReviewedQuestion]:
        """Returns the questions, for a browser that fills in the marks."""
        blank = texts.BLANK if len(asked) == 1 else texts.BLANK_HERE
        found = []
        for each in asked:
            contest = each.present.contest
            notes = [note_of(contest, n, blank) for n in range(len(contest.candidates) + 1)]
            found.append(ReviewedQuestion(each.number, each.sealed.title, notes=json.dumps(notes)))
        return found

    def look(self) -> Response[str]:
        """The page that shows what is in an envelope, until voting closes.

        The link has the marks, behind its `#`.
        """
        has_ended = all(each.stage.group == "Results" for each in self.questions)
        page = TEMPLATES.fill(
            "look.html",
            site=Site(self._writers.community),
            t=Spoken(texts),
            secret=self.secret,
            shown=[] if has_ended else self.shown(self.questions),
        )
        return html(page, headers=NO_CACHE)

    async def _cast(self) -> Response[str]:
        """The third step. A repetition of the request has the same envelopes, and no effect."""
        voter = self._valid_code()
        asked = [each for each in self.questions if f"envelope{each.number}" in self._form]
        commands = [self._command(each, bytes.fromhex(voter)) for each in asked]
        if not commands:
            raise FormError(say(texts.SEND_AGAIN))
        fates = await asyncio.gather(
            *(self._fate(voter, *each) for each in zip(asked, commands, strict=True))
        )
        if any(fate.state == "unknown" for fate in fates):
            names = ("replaces", "id", "envelope", "signature")
            sent = [f"{name}{each.number}" for each in asked for name in names]
            hidden = [("voter", voter), *((name, self._form[name][0]) for name in sent)]
            return self._page("confirm", state="unknown", shown=self.shown(asked), hidden=hidden)
        return await self._done(fates, [""] * len(asked))  # the browser has the numbers

    def _command(self, question: BallotQuestion, voter: bytes) -> CastEnvelope:
        number, known = question.number, question.known
        id, replaces = self._bytes("id", number), self._bytes("replaces", number)
        envelope = self._bytes("envelope", number)
        if len(id) != COMMAND_ID_BYTES or len(envelope) != envelope_bytes(known.sealed.contest):
            raise FormError(say(texts.SEND_AGAIN))
        return CastEnvelope(
            command_id=id,
            key=known.key,
            actor=VOTER,
            envelope=envelope,
            voter=voter,
            signature=self._bytes("signature", number),
            replaces=replaces,
        )


def _question(question: BallotQuestion, keys: Mapping[Step, bytes]) -> SecretQuestion:
    title = visible(question.sealed.title)
    sealed, contest = question.sealed.contest, question.present.contest
    names = {**candidate_names(sealed), **candidate_names(contest)}
    most = most_marks(contest)
    # Without names: the site of a secret vote does not know them.
    twice = say(
        "{title}: you have used the same number twice. Give each choice a different number.",
        title=title,
    )
    scores = range(most + 1) if kind_of(contest) == "scores" else ()
    return SecretQuestion(
        number=question.number,
        key=question.known.key,
        kind=kind_of(contest),
        most=most,
        ids=tuple(each.id for each in sealed.candidates),  # envelopes have their places
        names=tuple(visible(names[each.id].full) for each in sealed.candidates),
        too_many=texts.too_many(title, most),
        same_rank="" if contest.rules.ties_allowed else twice,
        limits=mark_limits(sealed),
        outer=keys["outer"].hex(),
        inner=keys["inner"].hex(),
        scores=tuple(texts.score(each, most) for each in scores),
        withdrawn=tuple(question.known.stats.candidates.withdrawn),
    )
