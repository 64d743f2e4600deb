"""Words the question about readings that disagree, with no more answers than it needs."""

from collections.abc import Callable, Hashable, Sequence

from ballot.files.tables.questions import Answer, Doubt
from ballot.files.tables.readings import LAYOUT, SHEET, WORDS, Decision, Option

ANSWERS_MAX = 6
"""If there would be more answers, the later topics wait for a further question."""

type Way = tuple[Decision, ...]


def question_about(
    options: Sequence[Option], outcomes: Sequence[Hashable], subject: str = "The winner"
) -> Doubt:
    """Returns the question that tells the outcomes apart. Its answers do not yet name winners."""
    topics = _first_topics(options, _deciding_topics(options, outcomes))
    ways = _ways(options, topics)

    causes = [_cause(topic, ways) for topic in topics]
    question = f"{subject} depends on {', and on '.join(causes)}."
    return Doubt(question, _answers(ways))


def confirmation_of(options: Sequence[Option], why: str) -> Doubt:
    """Returns the question about readings of which none is counted unasked."""
    decisions = [one for option in options for one in option.decisions if one.read or one.method]
    needed = (one.topic for one in decisions if one.method or one.topic in (SHEET, LAYOUT, WORDS))
    return Doubt(why, _answers(_ways(options, _first_topics(options, [*dict.fromkeys(needed)]))))


def _answers(ways: Sequence[Way]) -> tuple[Answer, ...]:
    """Returns an answer for each way, but one for all that have the same options."""
    answers: dict[str, Answer] = {}
    for answer in map(answer_of, ways):
        answers.setdefault(answer.options(), answer)
    return (*answers.values(),)


def answer_of(way: Sequence[Decision]) -> Answer:
    """Returns the answer that makes these decisions."""
    text = ", and ".join(one.text for one in way)
    read = dict.fromkeys(value for one in way for value in one.read)
    return Answer(text, (*read,), next((one.method for one in way if one.method), ""))


def difference(option: Option, other: Option) -> Answer:
    """Returns the most general decision by which the other option differs."""
    own = {one.topic: one for one in option.decisions}
    different = [one for one in other.decisions if own.get(one.topic, one) != one]
    return answer_of(different[:1] or [one for one in other.decisions if one.topic not in own][:1])


def _deciding_topics(options: Sequence[Option], outcomes: Sequence[Hashable]) -> list[str]:
    """Returns the topics that settle the outcome, the most general first."""
    values: dict[str, set[Decision]] = {}
    for option in options:
        for decision in option.decisions:
            values.setdefault(decision.topic, set()).add(decision)
    topics = [topic for topic in values if len(values[topic]) > 1] or [*values]

    def settle(chosen: Sequence[str]) -> bool:
        way = _way_of(chosen)
        return len({*zip(map(way, options), outcomes, strict=True)}) == len({*map(way, options)})

    for topic in reversed([*topics]):
        others = [one for one in topics if one != topic]
        if others and settle(others) and all(map(_way_of(others), options)):
            topics = others
    return topics


def _first_topics(options: Sequence[Option], topics: list[str]) -> list[str]:
    """Returns as many topics as fit into one question, which must still offer a choice."""
    while len(_ways(options, topics)) > ANSWERS_MAX and len(_ways(options, topics[:-1])) > 1:
        topics = topics[:-1]
    return topics


def _way_of(topics: Sequence[str]) -> Callable[[Option], Way]:
    return lambda option: tuple(
        dict.fromkeys(one for one in option.decisions if one.topic in topics)
    )


def _ways(options: Sequence[Option], topics: Sequence[str]) -> list[Way]:
    return [way for way in dict.fromkeys(map(_way_of(topics), options)) if way]


def _cause(topic: str, ways: Sequence[Way]) -> str:
    """Returns a topic, or a plainer name for it if the layouts are the questions of a form."""
    read = [one.read for way in ways for one in way if one.topic == topic]
    if topic == LAYOUT and all(values and values[0].startswith("question=") for values in read):
        return "which question is counted"
    return topic
