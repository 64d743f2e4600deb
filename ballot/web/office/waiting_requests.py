"""Describes an officer's pending requests to the officers who can confirm them.

The second officer agrees to what the page has shown. So the page has each request of each question,
and cuts nothing off. Its form sends back a hash of the request and its words: see `as_shown`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from functools import cached_property

import msgspec

from ballot.election import messages as m
from ballot.election.candidates import with_names
from ballot.election.paper_ballots import box_number
from ballot.election.waiting import ends_with
from ballot.i18n.language import ENGLISH, current, later, say, say_count, speaking
from ballot.office.actions import Request, VoteState
from ballot.office.consequences import (
    CANNOT_WITHDRAW,
    TOO_FEW_BALLOTS,
    TOO_FEW_MEMBERS,
    lacks_ballots,
    leaves_too_few,
)
from ballot.office.database import Member, StoredVote
from ballot.office.members.duplicates import added_twice
from ballot.office.small_box import COUNT_FOLDED, SET_ASIDE, box_problem
from ballot.report.action_words import REVEALS_BALLOT, candidates_in_words
from ballot.report.box_numbers import combined_box_line, question_box_lines
from ballot.report.names import question_titles, visible
from ballot.report.shares import votes
from ballot.web.office.box_words import BoxWords, without_invalid

_LAST = (m.ValidateElection, m.InvalidateElection)
"""These requests end the others, such as those that decide ties, and so stand below them."""


class Box(msgspec.Struct, frozen=True):
    """The paper ballots of one question. `title` is empty if the vote has no other."""

    title: str
    summary: list[str]
    ballots: list[str]


class Details(msgspec.Struct):
    """The parts of a request that its first line does not say.

    `members` says about whom it is, and `boxes` which paper ballots were entered. `summary`
    stands before both. `warnings` are about what no page of this site would have asked for.
    `cautions` are consequences that the officer who asked may have overlooked.
    """

    members: list[str] = []
    summary: list[str] = []
    warnings: list[str] = []
    cautions: list[str] = []
    boxes: list[Box] = []


class Waiting(Details, kw_only=True):
    """A request that waits for another officer. A mail has its whole text, with placeholders.

    - shown: the hash of the request, and of the words that describe it
    - text, ends: what is asked for, and the other requests that end if this one is agreed. Both
      follow a colon
    - problem: why nobody can agree any more
    """

    request: Request
    shown: str
    text: str
    own: bool
    ends: list[str]
    problem: str
    subject: str = ""
    mail: str = ""

    @property
    def ends_a_stage(self) -> bool:
        """Whether it closes voting or makes the result final.

        The page then says who has no link. That is not in `shown`: it changes with each mail.
        """
        return isinstance(self.request.gist, (m.CloseElection, m.CountSlips, m.ValidateElection))


def waiting_requests(
    vote: StoredVote,
    view: VoteState,
    members: Sequence[Member],
    officer: str,
    officers: Sequence[m.Officer],
    now: int,
) -> list[Waiting]:
    """Returns what waits for another officer, as the one with this name sees it at a time in ms.

    `officers` are those that this site has saved.
    """
    words = _Words(vote, view, members, officers)
    ordered = sorted(view.requests, key=lambda each: isinstance(each.gist, _LAST))
    requests = [(each, each.in_words(vote.whole.time_zone, words.sealed)) for each in ordered]
    found = []
    for request, text in requests:
        action, details = request.gist, words.details(request)
        is_english = current().code == ENGLISH.code
        with speaking(ENGLISH):  # an officer can choose another language before agreeing
            described = (request.actions, details if is_english else words.details(request))
        found.append(
            Waiting(
                request=request,
                shown=hashlib.sha256(msgspec.msgpack.encode(described)).hexdigest(),
                text=text,
                **msgspec.structs.asdict(details),
                own=action.actor == officer,
                ends=[said for other, said in requests if _ends_with(other, request)],
                problem=words.problem(request, now),
                subject=action.subject if isinstance(action, m.SendMails) else "",
                mail=action.text if isinstance(action, m.SendMails) else "",
            )
        )
    return found


def as_shown(waiting: Sequence[Waiting], id: str, shown: str, *, agrees: bool) -> list[Waiting]:
    """Returns the requests that a form is about. Nobody agrees to more than one at a time.

    Programs and pages of earlier versions send no hash. They can decline all that has this id. They
    can agree only if the id is that of one request, and the page has no warning about it.
    """
    found = [each for each in waiting if each.request.id == id]
    if shown:
        return [each for each in found if each.shown == shown]
    is_clear = len(found) == 1 and not found[0].warnings
    return found if is_clear or not agrees else []


def _ends_with(other: Request, agreed: Request) -> bool:
    return other is not agreed and any(
        ends_with(other.actions[key], action)
        for key, action in agreed.actions.items()
        if key in other.actions
    )


class _Words:
    """Describes requests. What they do comes from their actions, and only names from the store."""

    def __init__(
        self,
        vote: StoredVote,
        view: VoteState,
        members: Sequence[Member],
        officers: Sequence[m.Officer],
    ) -> None:
        self._vote, self._view, self._members, self._officers = vote, view, members, officers
        self.sealed = {
            key: with_names(each, view.questions[key].candidates)
            for key, each in vote.sealed.items()
        }

    @cached_property
    def _codes(self) -> dict[bytes, tuple[Member, str]]:
        """Each valid or offered code with its member, by its hash."""
        codes = [(who, code) for who in self._members for code in (who.code, *who.offers) if code]
        return dict(zip(self._vote.hashes(code for _, code in codes), codes, strict=True))

    def problem(self, request: Request, now: int) -> str:
        """Returns why a request cannot be carried out now, though it still waits."""
        for key, action in request.actions.items():
            status = self._view.questions[key]
            is_secret = self.sealed[key].secrecy == "secret"
            match action:
                case m.ExtendElection() if action.closes <= now:
                    return say("This time has already passed.")
                case m.CountSlips() if action.given != status.paper_ballots.given:
                    return say("More members have been given a paper ballot since then.")
                case m.SetBoxAside():
                    if len(action.credentials) != status.paper_ballots.out:
                        return say("More members have been given a paper ballot since then.")
                    if problem := box_problem(self._view, action.box, action.closes, now):
                        return problem
                case m.WithdrawCandidate() if is_secret and status.status == "open":
                    return say(CANNOT_WITHDRAW)
                case m.CloseElection() if lacks_ballots(self._vote, self._view):
                    return say(TOO_FEW_BALLOTS)
                case m.RemoveVoters() if self._leaves_too_few(action):
                    return say(TOO_FEW_MEMBERS)
                case m.RemoveVoters() if self._has_voted_since(key, action):
                    return say("Someone on this list has voted since then.")
                case m.SendMails() if not self._is_saved(action):
                    return say("This site does not have this email, so it cannot send it.")
        return ""

    def _leaves_too_few(self, action: m.RemoveVoters) -> bool:
        if action.replacements:
            return False
        removed = [self._codes[each][1] for each in action.credentials if each in self._codes]
        return leaves_too_few(self._vote, self._view, self._members, removed)

    def _has_voted_since(self, key: str, action: m.RemoveVoters) -> bool:
        for hashed, seen in zip(action.credentials, action.ballots or (), strict=False):
            _, code = self._codes.get(hashed, (None, ""))
            if (self._view.ballots.get(code, {}).get(key) or b"") != seen:
                return True
        return False

    def _is_saved(self, action: m.SendMails) -> bool:
        asked = (action.command_id.hex(), action.mail, action.subject, action.text)
        return any((it.id, it.kind, it.subject, it.text) == asked for it in self._vote.mailings)

    def details(self, request: Request) -> Details:
        """Returns all that somebody must know of a request, beside its first line."""
        match action := request.gist:
            case m.AddVoters():
                return self._added(action)
            case m.RemoveVoters():
                return self._removed(action)
            case m.SetBoxAside():
                found = self._removed(action)
                found.summary.append(say(SET_ASIDE))
                if action.closes:
                    time = current().when(action.closes, self._vote.whole.time_zone)
                    found.summary.append(say("Voting closes: {time}.", time=time))
                found.cautions.append(say(COUNT_FOLDED))
                return found
            case m.ValidateBallot() | m.InvalidateBallot():
                known = {hashed.hex(): member for hashed, (member, _) in self._codes.items()}
                member = known.get(action.credential)
                cautions = [say(REVEALS_BALLOT)] if isinstance(action, m.InvalidateBallot) else []
                return Details([_name(member) if member else _strangers(1)], cautions=cautions)
            case m.ChangeOfficers():
                return self._new_officers(action, request.actions)
            case m.DecideTie():
                names = candidates_in_words(action.key, action.decision.tied, self.sealed)
                return Details(summary=[say("The tie is between {names}.", names=names)])
            case m.CountSlips():
                return self._boxes(request)
            case _:
                return Details()

    def _added(self, action: m.AddVoters) -> Details:
        found, strangers = Details(), 0
        shares = dict(zip(action.credentials, action.shares or (), strict=False))
        for hashed in dict.fromkeys(action.credentials):
            share = [say("Votes: {n}.", n=votes(shares[hashed]))] if hashed in shares else []
            member, code = self._codes.get(hashed, (None, ""))
            if member is None or member.code not in ("", code):  # or a second link for a member
                strangers += 1
                found.members.append(_line(_strangers(1), share))
                continue
            facts = share
            if member.proxy:
                facts.append(say("{name} votes for this member.", name=visible(member.proxy.name)))
            facts.append(
                say("The link will be sent to {address}.", address=member.link_email)
                if member.link_email
                else say("There is no email address to send the link to.")
            )
            found.members.append(_line(_name(member), facts))
        found.warnings += [_foreign_links(strangers)] if strangers else []
        new = {self._codes[each][0].number for each in action.credentials if each in self._codes}
        found.cautions += added_twice(self._members, new)
        return found

    def _removed(self, action: m.RemoveVoters | m.SetBoxAside) -> Details:
        found, foreign = Details(), 0
        new_codes = dict(zip(action.credentials, action.replacements, strict=False))
        new_shares = action.shares if isinstance(action, m.RemoveVoters) else ()
        shares = dict(zip(action.credentials, new_shares or (), strict=False))
        for hashed in action.credentials:
            member, _ = self._codes.get(hashed, (None, ""))
            facts, owner = [], None
            if hashed in new_codes:
                holder, code = self._codes.get(new_codes[hashed], (None, ""))
                if member is None or holder is not member or code not in member.offers:
                    foreign += 1
                    facts.append(say("This member will not get the new link."))
                else:
                    if (owner := member.owners.get(code)) and owner.name:
                        facts.append(say("New name: {name}.", name=visible(owner.name)))
                    if address := member.offers[code]:
                        facts.append(say("New address: {address}.", address=address))
                    if member.proxy and owner and owner.keeps_proxy:
                        proxy = visible(member.proxy.name)
                        facts.append(say("{name} votes for this member.", name=proxy))
                    elif member.proxy:
                        proxy = visible(member.proxy.name)
                        facts.append(say("{name} will no longer vote for this member.", name=proxy))
            old = member.share if member else 0
            share = shares.get(hashed, old)
            if share != old:
                text = later("Votes: {new} instead of {old}.")
                facts.append(say(text, new=votes(share), old=votes(old)))
            if member and share != ((owner and owner.share) or old):
                text = later(
                    "The share for {name} in the member list would differ from the share used in "
                    "the count."
                )
                found.warnings.append(say(text, name=_name(member)))
            if (
                member
                and isinstance(action, m.RemoveVoters)
                and self._view.has_any_ballot(member.code)
            ):
                facts.append(say("This member has already voted, and that ballot will not count."))
            found.members.append(_line(_name(member) if member else _strangers(1), facts))
        found.warnings += [_foreign_links(foreign)] if foreign else []
        return found

    def _new_officers(self, action: m.ChangeOfficers, keys: Iterable[str]) -> Details:
        """Names say nothing about links: an officer could put a second own one beside any name."""
        present = [self._view.questions[key].officers for key in keys]
        text = later(
            "{name} would be an officer with a personal link that this site does not recognise."
        )
        return Details(
            warnings=[
                say(text, name=visible(each.name))
                for each in action.officers
                if each not in self._officers and not any(each in known for known in present)
            ]
        )

    def _boxes(self, request: Request) -> Details:
        found = Details()
        numbers = {}
        for key, action in request.actions.items():
            assert isinstance(action, m.CountSlips)
            words = BoxWords(self.sealed[key])
            title = question_titles(self.sealed)[key] if len(self.sealed) > 1 else ""
            totals = action.totals or None
            numbers[key] = box_number(action.ballots, totals)
            summary = question_box_lines(numbers, {key: self.sealed[key]})
            summary += words.summary(action.ballots, totals)
            listed = without_invalid(action.ballots)
            if totals and all(choice.kind == "x" for _, choice in listed):
                listed = ()  # the blank ones alone would look like the whole box
            found.boxes.append(Box(title, summary, words.grouped(listed)))
        if combined := combined_box_line(numbers, self.sealed):
            found.summary.append(combined)
        return found


def _name(member: Member) -> str:
    return visible(member.name or member.email)


def _line(name: str, facts: Sequence[str]) -> str:
    return " ".join([f"{name}.", *facts]) if facts else name


def _strangers(count: int) -> str:
    return say_count(count, "{n} person not on this list", "{n} people not on this list")


def _foreign_links(count: int) -> str:
    return say_count(
        count,
        "{n} new link is not from this site's list. Whoever made this request could vote with it.",
        "{n} new links are not from this site's list. Whoever made this request could vote with "
        "them.",
    )
