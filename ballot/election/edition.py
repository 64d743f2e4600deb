"""The edition of a definition, by which new votes get new rules while stored ones keep theirs.

A definition without `edition` is of the first edition. In the second one:

- `none_of_the_above` can leave several seats vacant: see `ballot.election.counting.vacancies`.
- Officers cannot close a secret vote that has too few ballots to be counted.
- A ballot of a motion cannot have both yes and no.
- An export must have all its evidence.
"""

from __future__ import annotations

from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from ballot.election.messages import Contest, Definition

CURRENT: Final = 2


def with_edition(definition: Definition) -> Definition:
    """Returns the definition of a new vote, in the current edition."""
    contest = with_vacancy_rule(definition.contest)
    if contest.method == "motion":
        contest = replace(contest, max_choices=1)
    return replace(definition, edition=CURRENT, contest=contest)


def with_vacancy_rule(contest: Contest) -> Contest:
    """Returns a contest of the current edition, with the rule `vacant_seats` if it can matter.

    Older versions drop the field `edition` when they read a log, and would count such a contest by
    the old rule. They cannot decode an unknown rule, so they refuse it instead.
    """
    rules = replace(contest.rules, vacant_seats=needs_edition(contest) or UNSET)
    return replace(contest, rules=rules)


def is_default_option(contest: Contest, id: str) -> bool:
    """Returns whether every winner must beat this option, so that it can keep all seats vacant."""
    return contest.method == "schulze" and id == contest.rules.default_option


def needs_edition(contest: Contest) -> bool:
    """Returns whether the first edition could elect somebody whom `none_of_the_above` beats.

    Such a new vote is refused while a node or site is too old for the edition.
    """
    # Schulze's default option has always kept out everyone who does not defeat it.
    options = (each.id for each in contest.candidates if each.none_of_the_above)
    return contest.seats > 1 and not all(is_default_option(contest, id) for id in options)


def edition_problem(definition: Definition) -> str | None:
    """Checks that a definition has the rule `vacant_seats` exactly if its edition calls for it."""
    is_due = bool(definition.edition) and needs_edition(definition.contest)
    rule = definition.contest.rules.vacant_seats
    if is_due and not rule:
        return "none_of_the_above with several seats needs the rule vacant_seats"
    if not is_due and rule is not UNSET:
        return (
            f"the rule vacant_seats is only for edition {CURRENT}, with several seats and "
            "none_of_the_above; remove it"
        )
    return None
