"""The ballot page: members open their personal link, choose, check, and cast their ballot.

The link ends with `#CODE`, which browsers never send. The script of the page puts the code into the
form; without it, people type the code. Opening a link changes nothing.

The page "Is this your ballot?" has the command id of each ballot, and the id of the one that it
replaces. The site never renews them, so a repetition of the request has no second effect. Only the
writer knows which ballot counts, so the site asks it, and not its own copy. `ballot_states` has
what the page then says.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import TypeAlias

import msgspec
from litestar import Response
from litestar.exceptions import ServiceUnavailableException

from ballot.client import RETRYABLE, CommandTimeout, Elections, new_id
from ballot.election import messages as m
from ballot.election.candidates import sentences, with_names
from ballot.election.codes import normal_code
from ballot.election.opening import STEPS, keys_of, only_holder, waits_for_key
from ballot.election.paper_ballots import ON_PAPER
from ballot.election.state import Status
from ballot.election.vote import Vote
from ballot.i18n.language import Spoken, address, current, say
from ballot.i18n.local_time import moment
from ballot.office.draft.form import introduction_of
from ballot.report.html import Site, safe
from ballot.report.names import with_usual_answers
from ballot.report.shares import votes
from ballot.report.stages import STAGES, Stage
from ballot.requests import VoterStatus
from ballot.timeouts import scaled
from ballot.web.base.cluster_reader import (
    LONG_AGO,
    ClusterReader,
    KnownElection,
    is_own,
    opening_of,
)
from ballot.web.base.forms import Form
from ballot.web.base.responses import NO_CACHE, NOT_CONNECTED, html, language_links
from ballot.web.secret.opener import Opener, is_one_computer
from ballot.web.voting import TEMPLATES, cast_cookie
from ballot.web.voting import voter_texts as texts
from ballot.web.voting.ballot_form import (
    CodeError,
    FormError,
    MarkError,
    QuestionFields,
    fields,
    first,
    has_mark,
    kind_of,
    question,
    read_choice,
    score_summary,
    summary,
)
from ballot.web.voting.ballot_states import STATES, Name, state_of, state_of_paper
from ballot.web.voting.receipt import QuestionNumber, Receipt, make_receipt, named_ballot_number

WRITER_SECONDS_MAX = scaled(8.0)
"""How long a request waits for the writers. Then the voter learns that the outcome is not known."""
VOTER = "voter"
"""The actor of commands from this page. The log has the hash of the code instead."""

VoterAnswer: TypeAlias = VoterStatus | m.Refused | None


class WriterClient:
    """The connection to the writers, and the addresses of the other communities.

    `opener` does the work of this community for secret votes, if it can.
    """

    def __init__(
        self, reader: ClusterReader, sites: Mapping[str, str], opener: Opener | None = None
    ) -> None:
        self._reader, self.opener = reader, opener
        self._keys = dict[str, tuple[m.Definition, dict[m.Step, bytes]]]()
        self.community, self._sites = reader.community, sites
        self._folders: tuple[str, ...] = ()
        self._elections = Elections([])

    def elections(self) -> Elections:
        """Returns a client of all nodes on this machine. Raises ServiceUnavailableException."""
        if not self._reader.folders:
            raise ServiceUnavailableException(NOT_CONNECTED)
        if self._folders != self._reader.folders:
            self._elections.close()
            self._folders = self._reader.folders
            self._elections = Elections(self._folders)
        return self._elections

    async def envelope_keys(self, known: KnownElection) -> tuple[dict[m.Step, bytes], str]:
        """Returns the public keys of the envelopes, or the community whose part is missing."""
        definition = known.sealed
        signed_by, keys = self._keys.get(known.key, (None, {}))
        if signed_by is not definition:  # another community may have said who the holders are
            if (opening := await opening_of(self._reader, known)) is None:
                raise ServiceUnavailableException(NOT_CONNECTED)
            keys = keys_of(known.key, definition, opening)
            if len(keys) < len(STEPS):
                return {}, waits_for_key(opening)
            self._keys[known.key] = definition, keys  # they never change after that
        return keys, ""

    async def present(self, known: KnownElection, voter: bytes) -> bytes:
        """Returns the ballot of a voter that the copy of this community has, or nothing.

        Raises ServiceUnavailableException if it does not answer.
        """
        for node in self._reader.nearest(known.record):
            if not is_own(node, self.community):
                break
            with suppress(*RETRYABLE):
                found = await self.elections().present(known.key, node, voter)
                if found is not None:
                    return found
        raise ServiceUnavailableException(NOT_CONNECTED)

    def pages(self, key: str) -> dict[str, str]:
        """Returns the address of this vote at each other community."""
        others = {name: url for name, url in self._sites.items() if name != self.community}
        end = f"/vote/{key}{current().query}"
        return {name: f"{url.rstrip('/')}{end}" for name, url in others.items()}

    def close(self) -> None:
        """Closes the connections."""
        self._elections.close()


async def ask_voter(writer_client: WriterClient, key: str, code: str) -> VoterAnswer:
    """Returns what the writer of a question knows of a voter, or None without an answer."""
    try:
        return await writer_client.elections().voter(key, code, timeout=WRITER_SECONDS_MAX)
    except CommandTimeout:
        return None


class BallotQuestion(msgspec.Struct):
    """A question of the paper, with its number in forms. `at` is the time of `stage.sentence`."""

    number: int
    known: KnownElection
    stage: Stage
    at: int = 0

    @property
    def sealed(self) -> m.Definition:
        """The definition on which members vote."""
        return self.known.sealed

    @property
    def present(self) -> m.Definition:
        """The same with the candidates as they are now."""
        return with_usual_answers(self.known.present)

    @property
    def named(self) -> m.Definition:
        """The same with those who have withdrawn: an earlier ballot can have their marks."""
        return with_usual_answers(with_names(self.sealed, self.known.stats.candidates))

    @property
    def zone(self) -> str:
        """The time zone of the vote, if it has one."""
        return self.sealed.time_zone or ""

    def follow(self, status: Status, closes: int, *, is_counted: bool = True) -> None:
        """Sets the stage, for what the site or the writer knows."""
        stats = msgspec.structs.replace(self.known.stats, status=status, closes=closes)
        known = msgspec.structs.replace(self.known, stats=stats)
        self.stage = known.stage(is_counted=is_counted)
        if self.stage.group == "Upcoming":
            self.at = self.sealed.opens or 0
        elif self.stage.is_open:
            self.at = closes
        else:  # an officer can close before the time
            self.at = stats.closed_at or (closes if status == "open" else 0)

    def sentence(self) -> str:
        """Returns what members read first."""
        return self.stage.sentence(self.at, self.zone)


class Fate(msgspec.Struct, frozen=True):
    """The state of the member's ballot for one question.

    `reason` says why the ballot of this page does not count. `was_cast` is also true of a ballot
    that counted until another one replaced it.
    """

    question: BallotQuestion
    state: Name
    reason: str = ""
    was_cast: bool = False


def _is_finished(fates: Sequence[Fate]) -> bool:
    """Returns whether a ballot was cast, and no open question lacks it. Then its choices go."""
    return any(each.was_cast for each in fates) and all(
        each.was_cast or not each.question.stage.is_open for each in fates
    )


class ReviewedQuestion(msgspec.Struct, frozen=True):
    """A question on the page "Is this your ballot?".

    With secret ballots, only the browser knows the marks. It takes one of `notes`, by their number.
    """

    number: int
    title: str
    marks: tuple[tuple[str, str], ...] = ()
    note: str = ""
    notes: str = ""
    has_scores: bool = False


def note_of(contest: m.Contest, marks: int, blank: str) -> str:
    """Returns what a voter should know about a ballot with so many marks."""
    left = len(contest.candidates) - marks if kind_of(contest) == "ranked" else 0
    return say(blank) if not marks else texts.not_ranked(left) if left else ""


class BallotPage:
    """Handles one request to the ballot page, for all questions of a vote.

    `is_counted` returns whether the site has the result of an election.
    """

    can_send_link = False
    """Whether this site knows the members, and sends them their link again."""
    is_preview = False
    secret = ""
    """What the browser needs for envelopes, as JSON."""
    restored = ""
    """Says from which backup the server was restored while this vote was not finished."""
    cookie = ""
    """The browser's value of `cast_cookie`."""

    def __init__(
        self,
        key: str,
        questions: Sequence[KnownElection],
        writer_client: WriterClient,
        form: Form,
        is_counted: Callable[[KnownElection], bool] = lambda known: True,
    ) -> None:
        self.key, self._writers, self._form = key, writer_client, form
        self.questions = [
            BallotQuestion(number, known, STAGES["absent"])
            for number, known in enumerate(questions, start=1)
        ]
        for each in self.questions:
            stats = each.known.stats
            each.follow(stats.status, stats.closes, is_counted=is_counted(each.known))
        self._code = first(form, "code")
        self._share = ""
        """Says how many votes this member has, as soon as the code is known."""
        self.answers: Mapping[tuple[str, str], VoterAnswer] = {}
        """The writers' answers so far for this request, by question and code."""
        self._receipt: Receipt | None = None
        self._seed = first(form, "seed")[:16] or secrets.token_hex(4)

    @property
    def has_one_holder(self) -> bool:
        """Whether a single server has sealed this secret vote. No other site takes its ballots."""
        return any(only_holder(each.sealed) for each in self.questions)

    @property
    def can_get_link(self) -> bool:
        """Whether a lost link is still of use."""
        return any("link" in each.stage.mails for each in self.questions)

    # ------------------------------------------------------------ the three steps

    def choose(
        self, *, error: FormError | None = None, fates: Sequence[Fate] = (), line: str = ""
    ) -> Response[str]:
        """The first step: the open questions, with the marks of the form.

        If there are none, the page only says how the vote stands. `line` replaces the usual
        sentence about the `fates`.
        """
        asked = [self._form_of(each) for each in self.questions if each.stage.is_open]
        about = introduction_of(self.questions[0].sealed) if asked else ""
        number = error.number if isinstance(error, MarkError) else 0
        return self._page(
            "choose",
            questions=asked,
            about=about,
            error=str(error or ""),
            error_at=number if any(each.number == number for each in asked) else 0,
            is_code_wrong=isinstance(error, CodeError),
            fates=fates,
            line=line,
        )

    def _form_of(self, asked: BallotQuestion) -> QuestionFields:
        """Returns a question as a form, which says who has withdrawn."""
        found = question(asked.number, asked.present, self._form, self._seed)
        changes = sentences(asked.sealed, asked.known.stats.candidates, say)
        return msgspec.structs.replace(found, rules=(*changes, *found.rules))

    async def answer(self, step: str) -> Response[str]:
        """Returns the page after a button, or else the first one."""
        if step != "cast" and cast_cookie.is_outdated(self._form, self.cookie):
            self._form, step = {}, "status"
        try:
            match step:
                case "check":
                    return await self._check()
                case "cast":
                    return await self._cast()
                case "status":
                    return await self._status()
                case "change":
                    with suppress(ServiceUnavailableException):  # the choices must not get lost
                        return await self._status()
        except FormError as error:
            return self.choose(error=error)
        return self.choose()

    async def _status(self, *, has_choices: bool = False) -> Response[str]:
        """Says whether a ballot is in the box, or was in it when voting closed."""
        present = [voter.present for voter in await self._voters()]
        self._receipt = self._receipt_of(present)
        has_marks = any(
            has_mark(each.number, [c.id for c in each.sealed.contest.candidates], self._form)
            for each in self.questions
        )
        return self.choose(fates=self._fates_in_box(present, has_choices or has_marks))

    def _fates_in_box(self, present: Sequence[bytes], has_choices: bool) -> list[Fate]:
        """Returns the state of the questions that this page has sent a ballot for.

        Without any, it returns those of the open questions, or else of the closed ones.
        """
        is_open = any(each.stage.is_open for each in self.questions)
        fates = []
        for each, id in zip(self.questions, present, strict=True):
            sent = self._bytes("sent", each.number)
            if each.stage.has_ballots and (sent or each.stage.is_open == is_open):
                state = state_of(id, sent=sent, has_choices=has_choices)
                fates.append(Fate(each, state, was_cast=bool(sent) and sent == id))
        return fates

    async def _check(self) -> Response[str]:
        """The second step: "Is this your ballot?"."""
        voters = await self._voters()
        asked = self._asked()
        if not asked:
            return await self._status(has_choices=True)
        for each in asked:
            if has_mark(each.number, each.known.stats.candidates.withdrawn, self._form):
                raise MarkError(each.number, say(texts.WITHDRAWN))
        choices = self._choices(asked)
        self._receipt = self._receipt_of([voter.present for voter in voters])
        present = [voters[each.number - 1].present for each in asked]
        ids = [(new_id().hex(), ballot.hex()) for ballot in present]
        return self._confirm(asked, choices, ids, "earlier counts" if any(present) else "no ballot")

    async def _cast(self) -> Response[str]:
        """The third step. A repetition of the request has no second effect."""
        asked = [each for each in self.questions if f"id{each.number}" in self._form]
        choices, ids, code = self._choices(asked), self._ids(asked), self._valid_code()
        sent = zip(asked, choices, ids, strict=True)
        fates = await asyncio.gather(*(self._send(code, *each) for each in sent))
        if any(fate.state == "unknown" for fate in fates):
            again = [(id.hex(), old.hex()) for id, old in ids]
            return self._confirm(asked, choices, again, "unknown")
        marks = [
            field
            for each, choice in zip(asked, choices, strict=True)
            for field in fields(each.number, each.named.contest, choice)
        ]
        return await self._done(fates, [self._number(id) for id, _ in ids], marks)

    async def _done(
        self, fates: Sequence[Fate], numbers: Sequence[str], marks: Sequence[tuple[str, str]] = ()
    ) -> Response[str]:
        """Returns the last page, with a receipt if this ballot or an earlier one counts.

        Its form keeps the `marks` if the member can still cast them.
        """
        cast = [
            QuestionNumber(
                question=fate.question.number, title=fate.question.sealed.title, text=text
            )
            for fate, text in zip(fates, numbers, strict=True)
            if fate.state == "counts"
        ]
        if any(fate.state != "refused" for fate in fates):
            self._receipt = await self._receipt_after(cast)

        is_finished = _is_finished(fates)
        needs_cookie = is_finished and cast_cookie.FIELD in self._form
        if needs_cookie:
            self.cookie = cast_cookie.new_value()
        can_cast = not is_finished and any(each.stage.is_open for each in self.questions)
        hidden = [("seed", self._seed), *marks] if can_cast else []
        page = self._page("done", fates=fates, hidden=hidden)
        if needs_cookie:
            cast_cookie.set_cookie(page, self.key, self.cookie)
        return page

    def _confirm(
        self,
        asked: Sequence[BallotQuestion],
        choices: Sequence[m.Choice],
        ids: Sequence[tuple[str, str]],
        state: Name,
    ) -> Response[str]:
        shown, hidden = list[ReviewedQuestion](), [("code", self._code), ("seed", self._seed)]
        blank = texts.BLANK if len(asked) == 1 else texts.BLANK_HERE
        for each, choice, (id, old) in zip(asked, choices, ids, strict=True):
            number, contest = each.number, each.named.contest
            marks = summary(contest, choice)
            note = note_of(each.present.contest, len(marks), blank)
            has_scores = bool(marks) and kind_of(contest) == "scores"
            if has_scores:
                marks = score_summary(contest, choice, each.known.stats.candidates.withdrawn)
            title = each.sealed.title
            shown.append(ReviewedQuestion(number, title, tuple(marks), note, has_scores=has_scores))
            hidden += [(f"id{number}", id), (f"replaces{number}", old)]
            hidden += [(f"sent{number}", id)] if state == "unknown" else []
            hidden += fields(number, contest, choice)
        return self._page("confirm", state=state, shown=shown, hidden=hidden)

    # ------------------------------------------------------------ the receipt

    def _receipt_of(self, present: Sequence[bytes]) -> Receipt | None:
        """Returns the receipt for the id of each question's ballot.

        It includes void questions, or voiding one would change the number of every member.
        """
        if not any(each.stage.has_ballots for each in self.questions):
            return None
        return make_receipt(self._numbers(self.questions, present), questions=len(self.questions))

    async def _receipt_after(self, cast: Sequence[QuestionNumber]) -> Receipt | None:
        """Returns the receipt for new ballots. Other questions keep their earlier ballots."""
        renewed = {each.question for each in cast}
        others = [each for each in self.questions if each.number not in renewed]
        try:
            present = await asyncio.gather(*map(self._ballot, others))
        except ServiceUnavailableException:  # the member must still learn that the ballots count
            return Receipt(parts=cast, number=None) if cast else None
        parts = sorted([*cast, *self._numbers(others, present)], key=lambda each: each.question)
        return make_receipt(parts, questions=len(self.questions))

    def _numbers(
        self, questions: Sequence[BallotQuestion], present: Sequence[bytes]
    ) -> list[QuestionNumber]:
        return [
            QuestionNumber(question=each.number, title=each.sealed.title, text=self._number(id))
            for each, id in zip(questions, present, strict=True)
            if id
        ]

    def _number(self, id: bytes) -> str:
        return named_ballot_number(id)

    async def _ballot(self, question: BallotQuestion) -> bytes:
        """Returns the id of the member's ballot, or nothing. Raises ServiceUnavailableException."""
        voter = await self._voter(question, self._valid_code())
        return b"" if voter is None or voter.present == ON_PAPER else voter.present

    # ------------------------------------------------------------ the form

    def _asked(self) -> list[BallotQuestion]:
        """Returns the open questions of the page that has sent the form.

        Another one can have opened since then: its choice would be missing.
        """
        numbers = self._form.get("asked")
        return [
            each
            for each in self.questions
            if each.stage.is_open and (numbers is None or str(each.number) in numbers)
        ]

    def _choices(self, asked: Sequence[BallotQuestion]) -> list[m.Choice]:
        """Returns the choice for each question. Raises FormError."""
        return [read_choice(each.number, each.named, self._form) for each in asked]

    def _ids(self, asked: Sequence[BallotQuestion]) -> list[tuple[bytes, bytes]]:
        """Returns the id of each ballot, and of the one that it replaces. Raises FormError."""
        ids = [(self._bytes("id", q.number), self._bytes("replaces", q.number)) for q in asked]
        sizes = {(len(id), len(old)) for id, old in ids}
        if not ids or sizes - {(m.COMMAND_ID_BYTES, 0), (m.COMMAND_ID_BYTES, m.COMMAND_ID_BYTES)}:
            raise FormError(say(texts.SEND_AGAIN))
        return ids

    def _bytes(self, name: str, number: int) -> bytes:
        try:
            return bytes.fromhex(first(self._form, f"{name}{number}"))
        except ValueError:
            raise FormError(say(texts.SEND_AGAIN)) from None

    def _valid_code(self) -> str:
        """Returns the code without spaces and the like. Raises FormError."""
        if (code := normal_code(self._code)) is None:
            raise CodeError(say(texts.NO_CODE))
        return code

    # ------------------------------------------------------------ the writers

    async def _voters(self) -> list[VoterStatus]:
        """Returns what the writers know of the voter, and follows the stages that they say.

        Raises FormError if the code has no ballot here.
        """
        code = self._valid_code()
        answers = await asyncio.gather(*(self._voter(each, code) for each in self.questions))
        if not all(answers):
            raise CodeError(say(texts.WRONG_CODE))
        voters = [answer for answer in answers if answer is not None]
        if any(voter.present == ON_PAPER for voter in voters):
            raise FormError(say(texts.ON_PAPER))
        if share := max(voter.share for voter in voters):
            self._share = texts.your_share(votes(share))
        return voters

    async def _voter(self, question: BallotQuestion, code: str) -> VoterStatus | None:
        """Asks one writer. Returns None for a wrong code."""
        key = question.known.key
        if (key, code) in self.answers:
            answer = self.answers[key, code]
        else:
            answer = await ask_voter(self._writers, key, code)

        if answer is None:
            raise ServiceUnavailableException(NOT_CONNECTED)
        if not isinstance(answer, VoterStatus):
            return None
        if answer.status != question.known.stats.status or question.stage.is_open:
            question.follow(answer.status, answer.closes, is_counted=False)
        return answer

    async def _send(
        self, code: str, question: BallotQuestion, choice: m.Choice, ids: tuple[bytes, bytes]
    ) -> Fate:
        id, old = ids
        command = m.CastBallot(
            command_id=id,
            key=question.known.key,
            actor=VOTER,
            ballot=m.Ballot(code, choice),
            replaces=old or msgspec.UNSET,
        )
        return await self._fate(code, question, command)

    async def _fate(
        self, code: str, question: BallotQuestion, command: m.CastBallot | m.CastEnvelope
    ) -> Fate:
        """Sends a ballot, and returns what has become of it."""
        try:
            elections = self._writers.elections()
            answer = await elections.command(command, timeout=WRITER_SECONDS_MAX)
        except CommandTimeout:
            return Fate(question, "unknown")
        question.known.silent_at = LONG_AGO  # the next page must wait for it, to show the ballot
        if not isinstance(answer, m.Recorded):
            return await self._refused(question, code, answer, replaces=bool(command.replaces))
        if answer.present == command.command_id:
            return Fate(question, "counts", was_cast=True)
        if answer.present:
            return Fate(question, "earlier counts", say(texts.OTHER_COUNTS), was_cast=True)
        return Fate(question, "refused", say(texts.REMOVED), was_cast=True)

    async def _refused(
        self, question: BallotQuestion, code: str, refused: m.Refused, *, replaces: bool
    ) -> Fate:
        """Returns why a ballot was refused, and whether an earlier one counts."""
        reason = say(texts.REFUSED.get(refused.reason, texts.NOT_TAKEN))
        if refused.reason in ("not_authorized", "already_voted"):
            return Fate(question, "refused", reason)
        try:
            voter = await self._voter(question, code)
        except ServiceUnavailableException:  # the refusal has changed nothing in the box
            has_earlier = replaces or refused.reason == "other_ballot"
            return Fate(question, "earlier counts" if has_earlier else "refused", reason)

        if voter is None:
            return Fate(question, "refused", say(texts.WRONG_CODE))
        if voter.present == ON_PAPER:
            return Fate(question, "refused", say(texts.ON_PAPER))
        stage = question.stage
        if not stage.has_ballots:  # void, or not open yet
            return Fate(question, "refused", question.sentence())
        if not stage.is_open:
            closed = STAGES["counted"].sentence(question.at, question.zone)  # nothing about a count
            reason = f"{say(texts.TOO_LATE)} {closed}"
        return Fate(question, "earlier counts" if voter.present else "refused", reason)

    # ------------------------------------------------------------ pages

    def _page(
        self, step: str, *, fates: Sequence[Fate] = (), state: Name | None = None, **values: object
    ) -> Response[str]:
        if fates:
            state = state_of_paper(each.state for each in fates)
        vote = Vote(each.sealed for each in self.questions)
        page = TEMPLATES.fill(
            "vote.html",
            site=Site(self._writers.community),
            other_languages=safe(language_links(current().code)),
            t=Spoken(texts),
            step=step,
            states=STATES,
            state=state,
            fates=fates,
            is_finished=_is_finished(fates),
            cookie=self.cookie,
            title=vote.title or self.key,
            code=self._code,
            seed=self._seed,
            notices=self._notices(),
            times=self._times(),
            restored=self.restored,
            is_open=any(each.stage.is_open for each in self.questions),
            links=self._links(),
            waits=self._waits(),
            is_upcoming=any(each.stage.group == "Upcoming" for each in self.questions),
            can_ask=any(each.stage.has_ballots for each in self.questions),
            can_get_link=self.can_get_link,
            others={} if self.has_one_holder else self._writers.pages(self.key),
            secrecy_page=address("/secrecy?alone=1" if self.has_one_holder else "/secrecy"),
            preview=self.is_preview,
            can_send_link=self.can_send_link,
            secret=self.secret,
            secrecy=say(self._secrecy(vote)),
            share=self._share,
            receipt=self._receipt,
            has_several=len(self.questions) > 1,
            **values,
        )
        return html(page, headers=NO_CACHE)

    def _secrecy(self, vote: Vote) -> str:
        """Returns who can read the ballots, for the question that hides them least."""
        if vote.by_share:
            return texts.BY_SHARE
        if not vote.is_secret:
            return texts.NOT_SECRET
        is_one = self.has_one_holder or is_one_computer(self._writers.opener)
        return texts.ONE_COMPUTER if is_one else texts.SECRET

    def _notices(self) -> list[tuple[str, str]]:
        """Returns in which stage the vote is, for each question if they differ."""
        sentences = {each.sentence(): each for each in self.questions}
        if len(sentences) < 2:
            return [("", sentence) for sentence in sentences if sentence]
        return [(each.sealed.title, s) for each in self.questions if (s := each.sentence())]

    def _times(self) -> dict[str, datetime]:
        """Returns the time in each notice that names one, for the browser to convert."""
        return {
            each.sentence(): moment(each.at, each.zone)[0]
            for each in self.questions
            if each.at and "{time}" in each.stage.ballot
        }

    def _waits(self) -> int | None:
        """Returns the seconds until the page can say something else, 0 if nobody knows them.

        None if it says the same for long.
        """
        stages = [each.stage for each in self.questions]
        if not any(stage.passes for stage in stages) or any(stage.is_open for stage in stages):
            return None
        opens = [each.at for each in self.questions if each.stage.group == "Upcoming"]
        return max(0, round(min(opens, default=0) / 1000 - time.time()))

    def _links(self) -> dict[str, str]:
        """Returns the pages that tell more about this stage than the ballot page, by their text."""
        found = [each.stage.link for each in self.questions if each.stage.link]
        return {say(text): address(f"/elections/{self.key}") for text in found[:1]}
