"""Reads the election file of `ballot create`, and converts it to definitions."""

from __future__ import annotations

import textwrap
from pathlib import Path
from typing import Any, Self

import msgspec
import yaml
from msgspec import UNSET, UnsetType

from ballot.election import messages as m
from ballot.election.method_rules import default_overvote, rule_that_needs_voters, unread_problem
from ballot.election.nobody import names_nobody, surely_names_nobody
from ballot.election.quorum import words_problem, words_warnings
from ballot.election.validation import (
    ABOUT_CHARS_MAX,
    KIND_OF_METHOD,
    WORDING_CHARS_MAX,
    definition_problem,
    new_rules,
)
from ballot.files.lists.people import People
from ballot.files.lists.voters import read_credentials
from ballot.files.reading import FileError, read_text
from ballot.i18n.language import later, say
from ballot.i18n.local_time import BadTime, time_ms, zone_name
from ballot.i18n.machine_zone import machine_zone
from ballot.office.ballot_size import CANDIDATES_THAT_FIT, fits
from ballot.office.draft.cut_texts import cut_texts
from ballot.requests import key_problem, question_key

METHODS = textwrap.fill(f"methods: {', '.join(KIND_OF_METHOD)}", 98, subsequent_indent="  ")

FILE_EXAMPLE = f"""an election file (YAML):
  key: lake/site                 # facility/id
  title: Choose a site for the fair
  method: irv                    # or another method from the list below
  candidates: {{heron: Heron Island, ferry: Ferry Meadow, mill: Old Sawmill}}
  voters: voters.txt             # optional: one credential per line; without it, anyone may vote

Methods: {", ".join(KIND_OF_METHOD)}.
A motion has the candidates yes, no and, optionally, abstain. Three more fields are optional:
  seats: 3
  choices: 5                     # how many candidates a voter may rank or choose
  rules: {{min_turnout: 25% of all members}}   # for a motion: {{threshold: 2/3, quorum: 25%}}

Put quotes around text that contains # or a colon, that begins with ! or &, or that has a comma
within {{...}}.

A credential is a secret code that entitles its holder to one ballot. In the list of voters, lines
that start with # are comments. The list can also be a CSV table with a column headed "code".
You cannot change an election after creating it, but you can add voters with `ballot add-voters`.

a vote in which members use personal links in a browser:
  key: lake/board
  title: General meeting 2027
  people: members.csv            # a table with headings, such as name and email
  opens: 2027-01-24 09:00        # optional, as are the next two fields
  closes: 2027-01-31 18:00
  time_zone: Europe/Berlin       # default: this machine's time zone
  questions:                     # the fields of a single question can go at the top level instead
    - title: Who should lead the club?
      method: irv
      candidates: {{ann: Ann Lee, bo: {{name: Bo Ruiz, about: Treasurer since 2021}}}}
    - title: Should we buy a new boat?
      about: It costs 12,000.
      method: motion
      candidates: {{yes: "Yes", no: "No"}}

The links are saved in members-links.csv, next to the list of members. Send them with any email
program, and keep the file secret: anyone with a link can vote."""

_SEE_HELP = "`ballot create --help` shows an example"

PEOPLE_ONLY_FIELDS = ("questions", "about", "opens", "closes", "time_zone")
"""The fields that are only allowed in a file with `people:`."""

QUESTIONS_MAX = 50
"""Each question is an election with five copies, and people see all of them on one page."""


class BadFile(ValueError):
    """An input file is wrong; the message has its name."""


class BadQuestion(BadFile):
    """One of several questions is wrong."""

    def __init__(self, number: int, problem: str) -> None:
        super().__init__(f"question {number}: {problem}")
        self.number, self.problem = number, problem


class TooLarge(BadFile):
    """Members could not send a ballot with all questions. The message has whole sentences."""


class _Texts(yaml.BaseLoader):
    """Loads each value as a string, so that ids may be numbers. Rejects duplicate keys."""

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Any, Any]:
        seen = set()
        for key, _ in node.value:
            if not isinstance(key, yaml.ScalarNode):  # such as a placeholder: `{{ title }}`
                raise yaml.MarkedYAMLError(
                    problem="a key must be text; put quotes around text that begins with { or [",
                    problem_mark=key.start_mark,
                )
            if key.value in seen:
                raise yaml.MarkedYAMLError(
                    problem=f"{key.value!r} appears twice", problem_mark=key.start_mark
                )
            seen.add(key.value)
        return super().construct_mapping(node, deep)


class Person(msgspec.Struct, forbid_unknown_fields=True):
    """A candidate with further details besides a name."""

    name: str
    """The name that voters see."""
    about: str | UnsetType = UNSET
    """A description that the ballot paper shows below the name. Requires `people`."""
    none_of_the_above: bool | UnsetType = UNSET
    """Marks an option such as "Re-open nominations". The seats that it wins stay vacant. With
    several seats, the default is `true` for that name and for "None of the above". A name that only
    resembles these needs the field."""


class FileQuestion(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """One question, with its candidates by id."""

    title: str
    """The question that voters answer."""
    method: str
    """The counting method, such as `irv` or `motion`."""
    candidates: dict[str, str | Person]
    """The candidates or possible answers, by id. Ballots and results refer to these ids."""
    seats: int = 1
    """The number of winners."""
    choices: int | None = None
    """How many candidates a voter may rank or choose. The default is one per seat for `plurality`,
    and no limit for other methods. Not for `star` and `motion`."""
    rules: m.Rules = m.Rules()
    """Counting rules that differ from the defaults of the method."""

    def contest(self) -> m.Contest:
        """Returns the contest, with the rules `overvote` and `bloc` that fit the method."""
        candidates = tuple(
            m.Candidate(id, each)
            if isinstance(each, str)
            else m.Candidate(
                id, each.name, about=each.about, none_of_the_above=bool(each.none_of_the_above)
            )
            for id, each in self.candidates.items()
        )
        rules = self.rules
        if rules.overvote is None:
            rules = msgspec.structs.replace(rules, overvote=default_overvote(self.method))
        if self.method == "star" and self.seats > 1:
            rules = msgspec.structs.replace(rules, bloc=True)
        limit = "max_ranks" if KIND_OF_METHOD.get(self.method) == "r" else "max_choices"
        given: Any = {"seats": self.seats, limit: self.choices}
        return m.Contest("question", self.method, candidates, rules, **given)

    def with_flags(self) -> Self:
        """Returns the question for a new vote, in which "Re-open nominations" is no candidate."""
        return msgspec.structs.replace(self, candidates=self.candidates | self._unflagged())

    def new_problem(self) -> str | None:
        """Returns why no new vote may have this valid question, or None."""
        for each in self._unflagged().values():
            if not surely_names_nobody(each.name):
                return (
                    f"does {each.name!r} reject the candidates, so that seats can stay vacant? Add "
                    "`none_of_the_above: true` to it, or `false` if it is a real candidate"
                )
        return unread_problem(self.contest())

    def _unflagged(self) -> dict[str, Person]:
        """Returns the options whose names ask for a flag that the file leaves open, with it."""
        found = {}
        for id, each in self.candidates.items():
            person = Person(each) if isinstance(each, str) else each
            is_open = person.none_of_the_above is UNSET and id != self.rules.default_option
            if self.seats > 1 and is_open and names_nobody(person.name):
                found[id] = msgspec.structs.replace(person, none_of_the_above=True)
        return found


class ElectionFile(FileQuestion, kw_only=True):
    """The file for an election in which voters use credentials."""

    key: str
    """Identifies the election, in the same form as the key of a vote with personal links."""
    voters: str | None = None
    """The path of a list of credentials, relative to the election file. The list is either a text
    file with one credential per line, in which lines that start with `#` are comments, or a CSV
    table with a column headed `code`. Without a list, any credential is accepted."""

    def definition(self) -> m.Definition:
        """Returns the definition. Raises BadFile if it is not valid."""
        roll = "open" if self.voters is None else "listed"
        definition = m.Definition(self.title, self.contest(), roll=roll)  # type: ignore[arg-type]
        if (
            problem := key_problem(self.key)
            or definition_problem(definition)
            or words_problem(self.rules)
        ):
            raise BadFile(problem)
        if not self.voters and (rule := rule_that_needs_voters(self.rules)):
            needed = f"{rule} needs a list of voters: add `voters:`"
            raise BadFile(unread_problem(definition.contest) or needed)
        return definition


class PaperQuestion(FileQuestion, kw_only=True):
    """One of the questions that members answer together."""

    about: str | UnsetType = UNSET
    """A description that the ballot paper shows below the question. Requires `people`."""


class PaperFile(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """The file for a vote of members with personal links."""

    key: str
    """Identifies the vote in commands and URLs, in the form FACILITY/ID, such as `lake/board`.
    Each part has up to 64 ASCII letters, digits, dots, underscores and hyphens, and starts with a
    letter or digit. If there are several questions, each is a separate election with a numbered
    key: `lake/board-1`, `lake/board-2` and so on. Leave room in the id for this suffix."""
    title: str
    """The title of the vote."""
    people: str
    """The path of the list of members, relative to the election file. The list is a table with
    headings, such as name and email."""
    questions: tuple[PaperQuestion, ...]
    """The questions, in the order of the ballot paper. If there is only one, you can omit this
    field and put the fields of the question at the top level."""
    about: str | UnsetType = UNSET
    """An introduction that the ballot paper shows with the first question."""
    opens: str | None = None
    """When voting opens automatically, such as `2027-01-24 09:00`. Otherwise, use `ballot open`."""
    closes: str | None = None
    """When voting closes automatically. Otherwise, use `ballot close`."""
    time_zone: str | None = None
    """The time zone of `opens` and `closes`, such as `Europe/Berlin`, `UTC-5` (whole hours only)
    or `AoE`. The default is the time zone of the machine on which you run `ballot create`."""

    def with_flags(self) -> PaperFile:
        """Returns the file with `with_flags` of each question."""
        questions = tuple(question.with_flags() for question in self.questions)
        return msgspec.structs.replace(self, questions=questions)

    def definitions(self, *, can_warn: bool = True) -> dict[str, m.Definition]:
        """Returns the definition of each question by its key, without its `paper`.

        Raises BadFile if one is not valid. `can_warn`: see `words_problem`.
        """
        if problem := key_problem(self.key) or key_problem(question_key(self.key, QUESTIONS_MAX)):
            raise BadFile(problem)
        if not 1 <= len(self.questions) <= QUESTIONS_MAX:
            raise BadFile(f"{len(self.questions)} questions; expected 1 to {QUESTIONS_MAX}")

        zone = zone_name(self.time_zone or machine_zone())
        several = len(self.questions) > 1
        found = {}
        for number, question in enumerate(self.questions, start=1):
            texts = [self.about if number == 1 else UNSET, question.about]
            about = "\n\n".join(text for text in texts if text)
            definition = m.Definition(
                question.title,
                question.contest(),
                roll="codes",
                about=about or UNSET,
                long_about=True if len(about) > ABOUT_CHARS_MAX else UNSET,
                opens=time_ms(self.opens, zone) if self.opens else UNSET,
                closes=time_ms(self.closes, zone) if self.closes else UNSET,
                time_zone=zone,
            )
            problem = definition_problem(definition) or words_problem(
                question.rules, can_warn=can_warn
            )
            if problem:
                raise BadQuestion(number, problem) if several else BadFile(problem)
            found[question_key(self.key, number) if several else self.key] = definition
        if not fits(found.values()):
            text = later(
                "With {n} candidates in total, the ballot is too large to send. Move some "
                "questions to another vote. Up to {most} candidates will fit."
            )
            number = sum(len(question.candidates) for question in self.questions)
            raise TooLarge(say(text, n=number, most=CANDIDATES_THAT_FIT))
        return found


def read_election_file(
    path: Path, notes: list[str] | None = None, refusals: list[str] | None = None
) -> ElectionFile | PaperFile:
    """Reads an election file. Raises BadFile.

    `notes` gets sentences for people about how the file was read. `refusals` gets the faults that
    only prevent a new vote, and that are otherwise raised.
    """
    cut: list[str] = []
    try:
        source = read_text(path, "an election in YAML", notes)
        content = yaml.load(source, _Texts)
        cut = [f"{path}:{line}: {problem}" for line, problem in cut_texts(source)]
        file = _converted(content)
        if isinstance(file, ElectionFile):
            file.definition()
        else:
            _check_wording(file)
            file.definitions()
    except yaml.MarkedYAMLError as error:
        line = f"{path}:{error.problem_mark.line + 1}" if error.problem_mark else str(path)
        colon = (
            "; put quotes around text that contains a colon"
            if "mapping values" in str(error)
            else ""
        )
        raise BadFile(f"{line}: {error.problem}{colon}") from None
    except (yaml.YAMLError, msgspec.ValidationError) as error:
        problem = f"{path}: {' '.join(str(error).split())}; {_SEE_HELP}"
        raise BadFile(cut[0] if cut else problem) from None
    except RecursionError:
        raise BadFile(f"{path}: is nested too deeply; {_SEE_HELP}") from None
    except (BadFile, FileError, BadTime) as error:
        problem = str(error) if str(path) in str(error) else f"{path}: {error}"
        raise BadFile(cut[0] if cut else problem) from None

    questions = file.questions if isinstance(file, PaperFile) else (file,)
    of_rules = [
        f"{path}: {question.title!r}: {why}"
        for question in questions
        if (why := question.new_problem())
    ]
    if refusals is not None:
        refusals += [*cut, *of_rules]
    elif cut or of_rules:
        raise BadFile([*cut, *of_rules][0])
    if notes is not None:
        notes += dict.fromkeys(text for one in questions for text in words_warnings(one.rules))
    return file


def _check_wording(file: PaperFile) -> None:
    """Raises BadFile if the introduction or the wording of a question is too long."""
    for text in (file.about, *(question.about for question in file.questions)):
        if text and len(text) > WORDING_CHARS_MAX:
            raise BadFile(
                f"the description {text[:30]!r}... has {len(text):,} characters, but the limit is "
                f"{WORDING_CHARS_MAX:,}; shorten it"
            )


def _converted(content: Any) -> ElectionFile | PaperFile:
    """Returns the content of a file. A single question may appear without `questions:`."""
    if not isinstance(content, dict):
        return msgspec.convert(content, ElectionFile, strict=False)
    if "people" not in content:
        if given := [name for name in PEOPLE_ONLY_FIELDS if name in content]:
            raise BadFile(f"`{given[0]}` needs a list of members: add `people: members.csv`")
        return msgspec.convert(_with_rules(content), ElectionFile, strict=False)
    if "questions" not in content:
        fields = PaperQuestion.__struct_fields__
        question = {name: value for name, value in content.items() if name in fields}
        content = {name: value for name, value in content.items() if name not in fields}
        content |= {"title": question.get("title", ""), "questions": [question]}
    if isinstance(content["questions"], list):
        content["questions"] = [_with_rules(question) for question in content["questions"]]
    return msgspec.convert(content, PaperFile, strict=False)


def _with_rules(question: Any) -> Any:
    """Adds the rules that the method prescribes."""
    if isinstance(question, dict) and isinstance(given := question.get("rules", {}), dict):
        return {**question, "rules": new_rules(str(question.get("method")), given)}
    return question


def read_voters(
    path: Path, notes: list[str] | None = None, tables: list[People] | None = None
) -> list[bytes]:
    """Returns the hashes of the credentials in a file: see `read_credentials`. Raises FileError."""
    return [m.credential_hash(credential) for credential in read_credentials(path, notes, tables)]
