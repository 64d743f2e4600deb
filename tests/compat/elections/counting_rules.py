"""A vote with Meek's method, STAR for two seats, and a `min_turnout` that is met and one missed.

Each question has another outcome if its rule is overlooked. The archives hold these ballots, so
a further rule needs a vote of its own.
"""

MEMBERS = 10
CANDIDATES = "Ann\nBen\nCleo"
QUESTIONS = [
    {"title": "Council", "method": "stv-meek", "seats": "2"},
    {"title": "Jury", "method": "star", "seats": "2"},
    {"title": "Speaker", "method": "plurality", "quorum": "70%"},
    {"title": "Deputy", "method": "schulze", "quorum": "8"},
]
FORM = {
    f"{field}{number}": value
    for number, question in enumerate(QUESTIONS, start=1)
    for field, value in (question | {"candidates": CANDIDATES}).items()
}

FOR_ANN = {"q1.ann": "1", "q2.ann": "5", "q2.ben": "2", "q2.cleo": "1", "q3": "ann", "q4.ann": "1"}
FOR_CLEO = {"q1.cleo": "1", "q2.cleo": "5", "q3": "cleo", "q4.cleo": "1"}
BALLOTS = [FOR_ANN | {"q1.ben": "2"}] * 4 + [FOR_ANN] + [FOR_CLEO] * 2
"""Those of Member 0 to Member 6. The open vote lacks the last one."""

OUTCOMES = [
    # Cleo has 2 votes. Ann's surplus gives Ben 2.29, but only 1.6 by the Scottish rules.
    {"winners": ["ann", "ben"]},
    # Cleo has the second highest score, but loses the runoff for the second seat.
    {"winners": ["ann", "ben"]},
    {"winners": ["ann"], "quorum_check": "reached"},
    {"winners": [], "quorum_check": "missed"},
]


def question_keys(key: str) -> list[str]:
    return [f"{key}-{number}" for number in range(1, len(QUESTIONS) + 1)]
