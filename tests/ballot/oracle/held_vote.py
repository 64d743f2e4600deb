"""The product's side of the comparison: a vote from its form to its result, without a cluster."""

from __future__ import annotations

import hashlib
from functools import cache

from msgspec import UNSET
from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.candidates import present
from ballot.election.codes import code_hash, new_code
from ballot.election.counting.tally import count
from ballot.election.edition import with_edition
from ballot.election.opening import STEPS
from ballot.election.paper_totals import with_totals_rule
from ballot.election.rules import ballots_counted, count_inputs
from ballot.election.state import Election
from ballot.election.validation import numbers_to_choice
from ballot.office import paper_ballots
from ballot.office.database import OfficeError
from ballot.office.draft.form import definitions, draft_of, limit_of
from ballot.office.paper_table import read_table
from ballot.web.office.new_list import read_list
from ballot.web.secret.key_file import load_key, new_key, public_part
from tests.ballot import secret
from tests.ballot.samples import AT, KEY, accept, command, decided


@cache
def _code(member):
    return new_code(hashlib.sha256(member.encode()).digest()[:10])


@cache
def _hash(member, secrecy):
    return code_hash(_code(member), secrecy)


def link_holders(form, members, proxies):
    """Uploads a list. Returns who gets the link of each member, or None if the list is refused."""
    rows = [f"{name},{name}@club.example,{proxies.get(name, '')}" for name in members]
    table = "\n".join(["name,email,proxy", *rows]).encode()
    try:
        found = read_list(table, "members.csv", [], limit_of(draft_of(form).proxies))
    except OfficeError:
        return None
    return {each.name: (each.proxy or each).name for each in found.members}


class HeldVote(secret.Vote):
    """A sealed vote, secret or not. `roll` has the weight of each member by name.

    With `is_old`, it is sealed without `casting_vote`, `paper_totals` and `edition`.
    """

    def __init__(self, form, roll, *, is_old=False):
        draft = draft_of(form)
        (sealed,) = definitions(draft, KEY).values()
        if is_old:
            rules = replace(sealed.contest.rules, casting_vote=UNSET)
            sealed = replace(sealed, contest=replace(sealed.contest, rules=rules))
        else:
            sealed = with_edition(with_totals_rule(sealed))
        self.is_secret = bool(draft.secret)
        if self.is_secret:
            sealed = replace(sealed, secrecy="secret", holders=secret.holders())
            sealed = replace(sealed, small_box=UNSET if is_old else "set-aside")
        self.sealed = sealed
        entries = self._hashes(*roll)
        if sealed.by_share:
            entries = map(m.with_share, entries, self._shares(roll), strict=False)
        paper = m.Paper(KEY, (KEY,), len(roll), m.roll_hash(entries))
        self.sealed = replace(sealed, paper=paper, officers=(m.Officer("Ann", bytes(16)),))
        self.state = Election()
        self.log = []
        self.at = AT
        self.officer(m.CreateElection, definition=self.sealed)
        self.add(roll)
        if self.is_secret:
            self.private = {step: load_key(new_key()) for step in STEPS}
            self.keys = {step: public_part(key) for step, key in self.private.items()}
            self.exchange_keys()

    def do(self, each):
        """Carries out a command, which must be accepted."""
        self.log += accept(self.state, each)

    def _hashes(self, *members):
        return tuple(_hash(member, self.sealed.secrecy) for member in members)

    def _shares(self, roll):
        if not self.sealed.by_share or not roll:
            return UNSET
        return tuple(int(weight * m.VOTE) for weight in roll.values())

    def _ballot_id(self, member):
        return self.state.present.get(self._hashes(member)[0].hex(), b"")

    def add(self, roll):
        """Adds members."""
        self.officer(m.AddVoters, credentials=self._hashes(*roll), shares=self._shares(roll))

    def remove(self, member, successors):
        """Removes a member, or issues a new link if there is a successor."""
        self.officer(
            m.RemoveVoters,
            credentials=self._hashes(member),
            replacements=self._hashes(*successors),
            ballots=(self._ballot_id(member),),
            shares=self._shares(successors),
        )

    def vote(self, member, numbers):
        """Casts a ballot with a rank, a score or 1 for some candidates, as the ballot page does."""
        contest = self.sealed.contest
        if self.is_secret:
            self.cast(_code(member), [numbers.get(each.id, 0) for each in contest.candidates])
        else:
            ballot = m.Ballot(_code(member), numbers_to_choice(contest, numbers))
            self.do(command(m.CastBallot, ballot=ballot, replaces=self._ballot_id(member)))

    def give_paper(self, member):
        """Marks a member as voting on paper."""
        self.officer(m.GiveSlips, credentials=self._hashes(member))

    def enter_box(self, size, totals, table):
        """Enters the paper ballots: totals, and a spreadsheet unless it is empty."""
        changes = self.state.candidates
        standing = present(self.sealed, changes)
        typed = {id: str(n) for id, n in totals.items()}
        rows = ()
        if table:
            read = read_table("box.csv", table.encode(), self.sealed, changes)
            typed, _ = paper_ballots.with_uploaded(standing, typed, read.totals, prefilled="")
            rows = read.ballots
        found, sums = paper_ballots.box_content(standing, size, typed, rows)
        self.officer(
            m.CountSlips,
            ballots=found,
            totals=sums or UNSET,
            box=size,
            given=self.state.paper_ballots.given,
        )

    def set_aside(self, size, members, successors):
        """Tries to set the box aside, and returns whether the rules allow it."""
        action = command(
            m.SetBoxAside,
            actor="Ann",
            seen=self.state.changed,
            credentials=self._hashes(*members),
            replacements=self._hashes(*successors),
            box=size,
            closes=0,
        )
        if isinstance(decided(self.state, action, self.at), m.Refused):
            return False
        self.do(action)
        return True

    def invalidate(self, member):
        """Declares the ballot of a member invalid."""
        self.officer(m.InvalidateBallot, credential=self._hashes(member)[0].hex())

    def break_tie(self, tied, winners):
        """Records the decision of the officers."""
        self.officer(m.DecideTie, decision=m.TieDecision(tied, tuple(winners), "The chair"))

    def result(self):
        """Returns the result that communities would sign."""
        return count(self.sealed, ballots_counted(self.state), count_inputs(self.state, "lot"))
