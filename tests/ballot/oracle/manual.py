"""A second, naive implementation of the rules in docs/elections. It imports nothing from ballot.

It reads the officers' form itself. A ballot is a pair of its weight and its marks. Where lots may
be drawn, a method returns each set of winners that some draw could give.
"""

from __future__ import annotations

from collections import Counter
from fractions import Fraction
from itertools import combinations, pairwise, product

NOBODY = "none-of-these"
REOPEN = "ron"
"""The id of the candidate "RON", which stands for "Re-open nominations"."""
STV = "stv-scottish-wigm"
MEEK = "stv-meek"
RANKED = ("irv", STV, "schulze", MEEK)
METHODS = ("motion", "plurality", "approval", "star", *RANKED)
USUAL_MAJORITIES = ("", "2/3", "3/4", "100%")
ROWS = (1, 2)

DECIDING_FIELDS = {
    *("shares", "proxies", "method1", "seats1", "choices1", "candidates1", "none1", "tie1"),
    *("majority1", "majority1_usual", "quorum1", "turnout1", "bloc1", "ordinary1"),
    *(
        f"{rule}1_{menu}{row}"
        for rule, menu, row in product(("majority", "quorum"), ("more", "part", "of"), ROWS)
    ),
}
NEUTRAL_FIELDS = {
    *("title", "about", "contact", "opens", "closes", "time_zone", "reminders", "language"),
    *("secret", "title1", "about1", "yes1", "no1", "abstain1", "majority1_shown", "quorum1_shown"),
    "statements1",
}
"""The same ballots must give the same result, whatever these fields say."""


def check_fields(names):
    """Raises LookupError for a field of the form whose effect on the result is not known here."""
    if unknown := {name.partition(":")[0] for name in names} - DECIDING_FIELDS - NEUTRAL_FIELDS:
        raise LookupError(f"add {sorted(unknown)} to manual.py and to random_votes.py")


def allows_proxies(form, proxies):
    """Returns whether nobody represents too many. `proxies` has the proxy of each absent member."""
    most = max(Counter(proxies.values()).values(), default=0)
    return not form["proxies"] or most <= int(form["proxies"])


def allows_setting_aside(form, in_box, handed_out):
    """Returns whether officers may set a box aside instead of counting it."""
    return bool(form["secret"]) and in_box in (1, 2, 3, 4) and in_box <= handed_out < 10


def candidates(form):
    """Returns everything that a ballot can choose."""
    return form["candidates1"].lower().split() + ([NOBODY] if form["none1"] else [])


def marks_limit(form):
    """Returns how many candidates a ballot can choose or rank."""
    usual = form["seats1"] if form["method1"] == "plurality" else len(candidates(form))
    return int(form["choices1"] or usual)


def tellers_totals(form, papers, standing):
    """Returns what tellers write down for ballots with crosses: votes, blank and invalid ones."""
    totals = dict.fromkeys([*standing, "blank", "informal"], 0)
    for marks in papers:
        left = {*marks} & {*standing}
        for name in ["informal"] if len(left) > marks_limit(form) else left or ["blank"]:
            totals[name] += 1
    return totals


def possible_totals(names, limit, ballots):
    """Returns the votes of `names` in every box of so many valid ballots that are not blank."""
    papers = [marks for marks in product((0, 1), repeat=len(names)) if 1 <= sum(marks) <= limit]
    found = {(0,) * len(names)}
    for _ in range(ballots):
        found = {tuple(map(sum, zip(*pair, strict=True))) for pair in product(found, papers)}
    return found


# --- motions -----------------------------------------------------------------------------------


def _conditions(form, rule):
    """Returns the rows of menus: whether each says "more than", its amount, and what it counts."""
    plain = form.get(f"{rule}1") or form.get(f"{rule}1_usual", "other")
    if plain != "other":
        return [(False, plain, "votes")] if plain else []
    rows = [[form.get(f"{rule}1_{menu}{row}") for menu in ("more", "part", "of")] for row in ROWS]
    return [(bool(more), part, of or "members") for more, part, of in rows if part]


def _amount(text):
    return Fraction(text.replace("%", "/100"))


def motion(form, ballots, roll):
    """Returns "carried", "rejected", "tie" or "no decision". `roll` has each member's weight."""

    def total(weights, of):
        return sum(weights) if of.endswith("votes") else len(weights)

    def is_short(number, needed, is_more):
        return number <= needed if is_more else number < needed

    turnout = [weight for weight, _ in ballots]
    for is_more, part, of in _conditions(form, "quorum"):
        needed = int(part) if part.isdecimal() else _amount(part) * total(roll, of)
        if is_short(total(turnout, of), needed, is_more):
            return "no decision"

    yes = [weight for weight, marks in ballots if marks == ["yes"]]
    no = [weight for weight, marks in ballots if marks == ["no"]]
    if not yes and not no:
        return "no decision"
    majorities = _conditions(form, "majority")
    units = {of.split()[-1] for _, _, of in majorities}
    unit = "members" if units == {"members"} else "votes"
    lead = total(yes, unit) - total(no, unit)
    is_tie = form["tie1"] and lead == 0
    for is_more, part, of in majorities:
        of_all = of.startswith("all")
        if is_tie and _amount(part) == Fraction(1, 2) and not of_all:
            continue  # the only majority that a casting vote can supply
        needed = _amount(part) * total(roll if of_all else yes + no, of)
        if is_short(total(yes, of), needed, is_more):
            return "rejected"
    if is_tie:
        return "tie"
    return "carried" if lead > 0 else "rejected"


# --- elections ---------------------------------------------------------------------------------

NO_WINNER = frozenset({frozenset()})


def misses_turnout(form, ballots, roll):
    """Returns whether too few have voted in an election. `roll` has each member's weight."""
    all_yes = [(weight, ["yes"]) for weight, _ in ballots]
    return "turnout1" in form and motion(form, all_yes, roll) == "no decision"


def winners(form, ballots, standing, *, is_old=False):
    """Returns all possible sets of winners among the candidates who have not withdrawn.

    `is_old`: the vote was sealed when "Re-open nominations" could win only one seat.
    """
    method = form["method1"]
    seats = int(form["seats1"])
    can_vacate = REOPEN in standing and seats > 1 and not is_old and "ordinary1:RON" not in form
    if method == "star":
        if can_vacate:
            standing = _not_rejected(ballots, standing)
        return _bloc_star(ballots, standing, seats)
    if method not in RANKED:
        left = [(weight, {*marks} & {*standing}) for weight, marks in ballots]
        valid = [ballot for ballot in left if len(ballot[1]) <= marks_limit(form)]
        if can_vacate:
            marked = [(weight, dict.fromkeys(marks, 1)) for weight, marks in valid]
            standing = _not_rejected(marked, standing)
        return _most_marks(valid, standing, seats)
    orders = [(weight, _order(ranks, standing, method)) for weight, ranks in ballots]
    orders = [(weight, order) for weight, order in orders if order]
    if not orders:
        return NO_WINNER
    if method == "irv":
        return _irv(orders, standing)
    if method == "schulze":
        if can_vacate:
            places = [(w, {n: len(order) - order.index(n) for n in order}) for w, order in orders]
            standing = _not_rejected(places, standing)
        return _schulze(orders, standing, seats)

    # Each ballot ranks all copies where it ranks the option, but a copy waits for its turn.
    chain = [REOPEN, *(f"copy {n}" for n in range(1, seats))] if can_vacate else []
    orders = [
        (weight, [each for name in order for each in (name == REOPEN and chain) or [name]])
        for weight, order in orders
    ]
    found = (_stv if method == STV else _meek)(orders, standing, seats, chain)
    return {each - {*chain[1:]} for each in found}


def _not_rejected(ballots, names):
    """Returns those whom "Re-open nominations" does not beat. Higher numbers are better marks."""

    def lead(a, b):
        return sum(weight for weight, marks in ballots if marks.get(a, 0) > marks.get(b, 0))

    return [name for name in names if lead(name, REOPEN) >= lead(REOPEN, name)]


def _next_copies(chain, elected):
    return {copy for before, copy in pairwise(chain) if before in elected}


def _unbeaten(names, seats, beats):
    """Returns the ways to fill the seats so that no loser beats a winner."""
    return {
        frozenset(chosen)
        for chosen in combinations(names, min(seats, len(names)))
        if not any(beats(loser, winner) for winner in chosen for loser in {*names} - {*chosen})
    }


def _most_marks(ballots, names, seats):
    votes = {name: sum(weight for weight, marks in ballots if name in marks) for name in names}
    return _unbeaten([*filter(votes.get, names)], seats, lambda a, b: votes[a] > votes[b])


def _order(ranks, standing, method):
    """Returns a ranking without its mistakes. A candidate who withdrew leaves no gap."""
    order = []
    for rank in ranks:
        left = [name for name in rank if name in standing]
        if method == STV and (not rank or len(left) > 1):
            break
        if len(left) == 1:
            order += left
    return order


def _first(order, names):
    return next((name for name in order if name in names), None)


def _irv(ballots, names):
    votes = dict.fromkeys(names, 0)
    for weight, order in ballots:
        if top := _first(order, names):
            votes[top] += weight
    best = max(names, key=votes.get)
    if 2 * votes[best] > sum(votes.values()):
        return {frozenset([best])}
    last = [name for name in names if votes[name] == min(votes.values())]
    return {each for name in last for each in _irv(ballots, {*names} - {name})}


def _stv(ballots, names, seats, chain):
    one = 100_000  # five decimal places
    quota = (len(ballots) // (seats + 1) + 1) * one

    def stage(papers, hopeful, elected, surpluses, earlier):
        votes = Counter()
        for value, holder, _ in papers:
            votes[holder] += value
        rounds = [votes, *earlier]
        new = {name for name in hopeful if votes[name] >= quota}
        hopeful = (hopeful - new) | _next_copies(chain, new)
        elected = elected | new
        surpluses = surpluses | {name for name in new if votes[name] > quota}
        if len(elected) == seats:
            return {frozenset(elected)}
        if len(elected | hopeful) <= seats and not (surpluses and hopeful & {*chain}):
            return {frozenset(elected | hopeful)}
        votes.update(dict.fromkeys(hopeful, 0))
        records = {name: [each.get(name, -1) for each in rounds] for name in surpluses or hopeful}
        extreme = (max if surpluses else min)(records.values())
        found = set()
        for name in (name for name in records if records[name] == extreme):
            rest = hopeful - {name}
            moved = [paper for paper in papers if paper[1] != name]
            for value, holder, order in papers:
                if holder == name:
                    left = value * (votes[name] - quota) // votes[name] if surpluses else value
                    moved.append((left, _first(order, rest), order))
            found |= stage(moved, rest, elected, surpluses - {name}, rounds)
        return found

    return stage([(one, order[0], order) for _, order in ballots], {*names}, set(), set(), [])


def _meek(ballots, names, seats, chain):
    """A tie for the last place may go either way here."""
    one = 10**9

    def up(number, divisor):
        return -(-number // divisor)

    def stage(keep, hopeful, elected):
        if len(elected) == seats:
            return {frozenset(elected)}
        all_fit = len(elected | hopeful) <= seats
        if all_fit and not hopeful & {*chain}:
            return {frozenset(elected | hopeful)}
        before = float("inf")
        while True:
            votes = Counter()
            for _, order in ballots:
                value = one
                for name in dict.fromkeys(order):
                    taken = up(value * keep.get(name, 0), one)
                    votes[name] += taken
                    value -= taken
            quota = votes.total() // (seats + 1) + 1
            if new := {name for name in hopeful if votes[name] >= quota}:
                copies = _next_copies(chain, new)
                keep = keep | dict.fromkeys(copies, one)
                return stage(keep, (hopeful - new) | copies, elected | new)
            surplus = max(0, sum(votes[name] - quota for name in elected))
            if surplus < 1000 or surplus >= before:
                if all_fit:
                    return {frozenset(elected | hopeful)}
                limit = min(votes[name] for name in hopeful) + surplus
                last = [name for name in hopeful if votes[name] <= limit]
                return {each for n in last for each in stage(keep | {n: 0}, hopeful - {n}, elected)}
            before = surplus
            keep = keep | {
                n: min(one, up(up(keep[n] * quota, one) * one, votes[n])) for n in elected
            }

    return stage(dict.fromkeys(names, one), {*names}, set())


def _schulze(ballots, names, seats):
    prefer = Counter()
    for weight, order in ballots:
        for place, name in enumerate(order, start=1):
            for worse in {*names} - {*order[:place]}:
                prefer[name, worse] += weight
    chain = {
        (a, b): (prefer[a, b], -prefer[b, a]) if prefer[a, b] > prefer[b, a] else (0, 0)
        for a, b in product(names, repeat=2)
    }
    for via, a, b in product(names, repeat=3):
        chain[a, b] = max(chain[a, b], min(chain[a, via], chain[via, b]))
    return _unbeaten(names, seats, lambda a, b: chain[a, b] > chain[b, a])


def _bloc_star(ballots, names, seats):
    firsts = _star(ballots, names)
    if seats == 1:
        return firsts
    return {one | rest for one in firsts for rest in _bloc_star(ballots, {*names} - one, seats - 1)}


def _star(ballots, names):
    """A tie for a place in the runoff may go either way here. The runoff itself is exact."""
    total = {name: sum(w * scores.get(name, 0) for w, scores in ballots) for name in names}
    if not any(total.values()):
        return NO_WINNER

    def strength(a, b):
        preferred = sum(w for w, scores in ballots if scores.get(a, 0) > scores.get(b, 0))
        return preferred, total[a], sum(w for w, scores in ballots if scores.get(a) == 5)

    return {
        each
        for finalists in _unbeaten(names, 2, lambda a, b: total[a] > total[b])
        for each in _unbeaten(finalists, 1, lambda a, b: strength(a, b) > strength(b, a))
    }
