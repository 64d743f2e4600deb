"""Signed exports of random votes, with every method and rule. They are small, so ties abound."""

from __future__ import annotations

from collections import Counter
from functools import cache
from pathlib import Path
from random import Random

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from ballot.election import messages as m
from ballot.election.candidates import changes_problem
from ballot.election.counting.tally import METHODS, CountInputs, Shares, count
from ballot.election.edition import with_edition
from ballot.election.envelopes import (
    INFORMAL,
    ballot_text,
    choice_of,
    part_hash,
    parts_of,
    voter_hash,
)
from ballot.election.opening import STEPS, ballots_hash, new_opening, signed_text
from ballot.election.paper_totals import allows_totals
from ballot.election.validation import KIND_OF_METHOD, NOT_TALLIED, ONE_SEAT, definition_problem
from ballot.files.dataset import exported
from ballot.files.export.ballot_lines import without_order
from ballot.files.export.folder import encoded
from ballot.files.export.opening_proof import OpeningProof, SignedReport
from ballot.files.export.voter_lines import VoterLine, encode_voters
from ballot.web.audit.signatures import SignedCount, SignedCounts, Signer, basis_of, hash_of
from ballot.web.base.api_types import Count, RestoreEvent, Restores
from tests.ballot.secret import NAMES, holders, signer

KEY = "lake/vote-1"
AT = 1_700_000_000
IDS = ("ann", "Ben", "c1", "c10", "zoë", 'd "e"', "李", "🦆")
RULES = {
    "overvote": ["skip", "exhaust", "not-counted"],
    "max_skipped_ranks": [0, 1],
    "duplicate": ["skip"],
    "eliminate": ["batch"],
    "undeclared_write_ins_eliminated_first": [True],
    "stop": ["two-remain"],
    "tie": ["most-recent-difference-then-lot", "officers"],
    "winner": ["most-votes", "most-approvals"],
    "blank": ["reported"],
    "quota": ["droop-int"],
    "arithmetic": ["fixed-4-truncate", "fixed-5-truncate"],
    "transfer": ["weighted-inclusive-gregory", "meek"],
    "one_transfer_per_stage": [True, False],
    "one_elected_per_stage": [True, False],
    "ties_allowed": [True, False],
    "unranked": ["tied-last"],
    "strength": ["winning votes"],
    "variant": ["our own"],
    "default_option": IDS,
    "quorum": [2, "3", "2.5 votes", "1/3", "25% of all members", "3*sqrt(eligible)/2", "sqrt(n)"],
    "majority": ["3:2", "2", "1:1 over the default"],
    "threshold": ["2/3", "1/2", "1/3", "60 %", "66.7% of the votes"],
    "max_score": [1, 2, 10],
    "finalist_ties": ["match-ups"],
    "first_preference_required": [True, False],
    "majorities": [
        ("2/3 of votes",),
        ("1/4 of all votes",),
        ("More than  50 % of the members",),
        ("1/2 of members", "more than 1/3 of all votes"),
    ],
    "quorums": [("3 members",), ("more than 1/2 of members",), ("4 votes", "25% of all votes")],
    "casting_vote": ["after-majorities"],
    # A missed turnout hides the count, so most votes have none.
    "min_turnout": ["3 members", "4 votes", "more than 1/2 of members", "25% of all votes"]
    + [UNSET] * 4,
    "bloc": [True],
}


def random_export(seed: int, method: str = "", *, is_new: bool = False) -> dict[str, bytes]:
    """Returns the files of an export that `ballot verify` must accept.

    With `is_new`, the vote has the current edition, and most have options that leave seats vacant.
    """
    random = Random(seed)
    names = random.choice([NAMES, NAMES, NAMES[:1]])
    definition = _definition(random, method or [*METHODS][seed % len(METHODS)], names)
    if is_new:
        definition = _with_options(random, definition)
    contest = definition.contest

    number = random.choice([0, 1, 2, 2, 3, 4, 4, 6, 8, 12, 40])
    ballots = Counter(_choice(random, contest) for _ in range(number))
    inputs = CountInputs(
        eligible=None if definition.roll == "open" else number + random.randrange(6),
        lot=random.choice(["", random.randbytes(8).hex(), "Würfel"]),
        changes=_changes(random, definition),
    )

    if is_new and contest.rules.vacant_seats and KIND_OF_METHOD[contest.method] == "r":
        option = next(each.id for each in contest.candidates if each.none_of_the_above)
        ballots += {m.Choice("r", ((option,),)): random.choice([0, number // 2, number])}
        number = ballots.total()
        inputs = replace(inputs, eligible=inputs.eligible and number + 1)

    voters = None
    proof = UNSET
    if definition.holders:
        lines, proof, opened = _secret_ballots(random, definition)
        voters = encode_voters(lines)
        ballots += opened
        inputs = replace(inputs, eligible=len(lines), slips=number, set_aside=random.randrange(2))
    if definition.by_share:
        members = ballots
        ballots = {each: n * random.choice([1000, 1000, 2125]) for each, n in members.items()}
        votes = sum(ballots.values()) + random.choice([0, 4500])
        inputs = replace(inputs, shares=Shares(members, votes, random.randbytes(16)))
    elif allows_totals(definition):
        marks = Counter(each.id for each in random.choices(contest.candidates, k=3))
        totals = m.Totals(3, tuple(sorted(marks.items())))
        inputs = replace(inputs, totals=totals, slips=inputs.slips + totals.ballots)

    tie = count(definition, ballots, inputs).undecided
    if tie:
        winners = [random.sample(tie.candidates, tie.seats) for _ in range(random.randrange(3))]
        decisions = (m.TieDecision(tie.candidates, tuple(each), "a coin") for each in winners)
        inputs = replace(inputs, decisions=tuple(decisions))
    return _files(random, names, definition, ballots, inputs, voters=voters, proof=proof)


def tied_motion(seed: int) -> dict[str, bytes]:
    """Returns the export of a tie for the officers, which may have the older tie rule."""
    random = Random(seed)
    optional = ("majorities", "quorums", "casting_vote")
    rules = {name: random.choice([UNSET, *RULES[name]]) for name in optional}
    contest = replace(_contest(random, "motion"), rules=m.Rules(tie="officers", **rules))
    tied = ("yes", "c2")
    ballots = {m.Choice("v", ((id,),)): 2 for id in tied}
    decision = m.TieDecision(tied, (random.choice(tied),), "the chair")
    inputs = CountInputs(eligible=random.choice([4, 9]), decisions=random.choice([(), (decision,)]))
    return _files(random, NAMES, m.Definition("Dues", contest, roll="listed"), ballots, inputs)


def _files(random, names, definition, ballots, inputs, *, voters=None, proof=UNSET):
    result = count(definition, ballots, inputs)
    basis = basis_of(definition.contest, ballots, inputs, voters)
    counts = _signed_counts(random, names, result, basis, inputs.salt, definition.edition)
    signed = replace(counts, opening=proof)
    data = exported(Path(), KEY, definition, ((n, each) for each, n in ballots.items()), inputs)
    files = {**encoded(data), "counts.json": msgspec.json.encode(signed)}
    if voters is not None:
        files["voters.jsonl"] = voters
    return files


def _definition(random, method, names):
    kind = random.choice(["open", "listed", "codes", "secret", "shares"])
    if kind == "shares" and method.startswith("stv"):
        kind = "codes"
    definition = m.Definition("Who — or\twhat?", _contest(random, method))
    if kind in ("open", "listed"):
        definition = replace(definition, roll=kind)
    else:
        codes = [_voter(number)[1] for number in range(random.randint(5, 18))]
        definition = replace(
            definition,
            roll="shares" if kind == "shares" else "codes",
            paper=m.Paper(KEY, (KEY,), len(codes), m.roll_hash(codes)),
            officers=(m.Officer("Ann", bytes(16)),),
        )
    if kind == "secret":
        shuffled = random.sample(names, len(names))
        definition = replace(definition, secrecy="secret", holders=holders(shuffled))

    optional = {
        "about": "é" * random.choice([3, 20, 200]),
        "opens": AT * 1000,
        "closes": AT * 1001,
        "time_zone": "Europe/Berlin",
        "long_about": True,
        "small_box": "set-aside",
        "paper_totals": True,
    }
    for name, value in optional.items():
        changed = replace(definition, **{name: value})
        if random.random() < 0.3 and not definition_problem(changed):
            definition = changed

    # Some rules exclude each other, so none may always come first. A new rule needs values above.
    rules = [name for name in m.Rules.__struct_fields__ if name != "vacant_seats"]
    for name in (*random.sample(rules, len(rules)), "tie"):
        more = replace(definition.contest.rules, **{name: random.choice(RULES[name])})
        changed = replace(definition, contest=replace(definition.contest, rules=more))
        if random.random() < 0.5 and not definition_problem(changed):
            definition = changed
    return definition


def _with_options(random, definition):
    contest = definition.contest
    if contest.method != "motion":
        options = random.choices(contest.candidates, k=random.choice([1, 1, 1, 2]))
        candidates = (replace(c, none_of_the_above=c in options) for c in contest.candidates)
        contest = replace(contest, candidates=tuple(candidates))
    return with_edition(replace(definition, contest=contest))


def _contest(random, method):
    if method == "motion":
        answers = [m.Candidate("yes", "For"), m.Candidate("c2", "No"), m.Candidate("Abstain", "-")]
        answers = answers[: random.randint(2, 3)]
        random.shuffle(answers)
        return m.Contest("question", method, tuple(answers), m.Rules(), max_choices=1)

    candidates = tuple(
        m.Candidate(
            id,
            f"Name of {id}",
            party=random.choice([None, "Anglers"]),
            write_in=random.random() < 0.2,
            none_of_the_above=random.random() < 0.05,
        )
        for id in random.sample(IDS, random.randint(1, len(IDS)))
    )
    seats = 1 if method in ONE_SEAT else random.randint(1, 4)
    limit = "max_ranks" if KIND_OF_METHOD[method] == "r" else "max_choices"
    limits = {limit: random.choice([None, None, 3])}
    return m.Contest("question", method, candidates, m.Rules(), seats, **limits)


def _changes(random, definition):
    first, second = random.choices(definition.contest.candidates, k=2)
    changes = m.CandidateChanges(
        withdrawn=(first.id,) if random.random() < 0.25 else (),
        names=(m.NewName(second.id, "New name"),) if random.random() < 0.1 else (),
    )
    return m.UNCHANGED if changes_problem(definition, changes) else changes


def _choice(random, contest):
    ids = [each.id for each in contest.candidates]
    kind = KIND_OF_METHOD[contest.method]
    if random.random() < 0.08:
        return m.Choice("x", ((random.choice(NOT_TALLIED),),))
    if kind == "s":
        best = contest.rules.max_score or m.SCORE_MAX
        return choice_of(contest, bytes(random.choices([0, 1, best - 1, best], k=len(ids))))

    if kind == "r":
        sizes = random.choices([0, 1, 2], [1, 10, 1], k=random.randint(1, contest.max_ranks or 7))
        marks = [random.sample([*ids, "*"] if size > 1 else ids, size) for size in sizes]
    elif random.random() < 0.05:
        marks = [[]]
    else:
        marks = [random.sample(ids, random.randint(1, min(len(ids), contest.choices_limit)))]
    return without_order(m.Choice(kind, marks), contest)


@cache
def _voter(number):
    """Returns a voter's private key, and the hash on the roll."""
    key = signer(f"voter {number}")
    return key, voter_hash(key.public_key().public_bytes_raw())


def _voter_line(random, number, turnout):
    key, voter = _voter(number)
    if random.random() >= turnout:
        return VoterLine(voter.hex())
    ballot = random.randbytes(16)
    replaces = random.choice([b"", random.randbytes(16)])
    signature = key.sign(ballot_text(KEY, replaces, ballot))
    fields = voter, key.public_key().public_bytes_raw(), ballot, replaces, signature
    return VoterLine(*(each.hex() for each in fields))


def _secret_ballots(random, definition):
    """Returns the lines of voters.jsonl, the proof of the opening, and the opened ballots."""
    sealed = {*range(definition.paper.codes)}
    now = {*range(random.randrange(2), len(sealed) + random.randrange(3))}
    added = tuple(_voter(each)[1].hex() for each in sorted(now - sealed))
    removed = tuple(_voter(each)[1].hex() for each in sorted(sealed - now))
    turnout = random.choice([0, 0.5, 0.7, 0.9, 1])
    lines = [_voter_line(random, number, turnout) for number in sorted(now)]
    lines.sort(key=lambda line: line.voter)
    cast = sum(bool(line.ballot) for line in lines)
    if not cast:
        return lines, OpeningProof((), (), added, removed), Counter()

    contest = definition.contest
    damaged = random.randrange(2)
    contents = sorted(_content(random, contest) for _ in range(cast - damaged))
    ballots = Counter(without_order(choice_of(contest, each), contest) for each in contents)
    ballots[INFORMAL] += damaged

    ids = ((bytes.fromhex(line.voter), bytes.fromhex(line.ballot)) for line in lines)
    box = ballots_hash(definition, ids)
    parts = {"outer": (random.randbytes(32),), "inner": tuple(map(part_hash, parts_of(contents)))}
    reports = []
    for step in STEPS:
        for name in dict.fromkeys(new_opening(definition).pair(step)):
            is_old = random.random() < 0.03 and not definition.edition
            report = m.Report(cast, parts[step], ballots=UNSET if is_old else box)
            text = signed_text(KEY, m.OpeningReported.kind, step, report)
            reports.append(SignedReport(name, step, report, signer(name).sign(text)))
    proof = OpeningProof(tuple(reports), tuple(Counter(contents).items()), added, removed)
    return lines, proof, ballots


def _content(random, contest):
    """Returns what is in an inner envelope, which is not always a valid ballot."""
    size = len(contest.candidates) + (random.random() < 0.05)
    highest = 5 if KIND_OF_METHOD[contest.method] in "rs" or random.random() < 0.1 else 1
    return bytes(random.randint(0, highest) for _ in range(size))


def _signed_counts(random, names, result, basis, salt, edition=UNSET):
    is_alone = len(names) == 1
    events = (RestoreEvent(AT * 1000, random.choice([None, AT * 999])),) * random.randrange(2)
    counts, lists = {}, {}
    for name in names:
        restores = Restores(name, events) if is_alone or events or edition else UNSET
        own = Count(name, f"{name}-A-1", 9, "aa", hash_of(result, salt), AT)
        status = "closed" if random.random() < 0.2 else "certified"
        own_basis = UNSET if random.random() < 0.05 and not edition else basis
        made = Signer(name, signer(name)).sign(SignedCount(KEY, status, own, own_basis, restores))
        counts[name] = replace(made, restores=UNSET)
        lists[name] = made.restores

    if not is_alone and random.random() < 0.2:
        counts[random.choice(names)] = "did not answer"
    # Older sites export their own list even if it is unsigned.
    source = next(name for name in names if not (edition and isinstance(counts[name], str)))
    return SignedCounts(result, counts, alone=is_alone or UNSET, restores=lists[source])
