"""Converts the officers' form for a ballot paper into definitions of elections."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Any

import msgspec
from msgspec.structs import replace

from ballot.election import majorities
from ballot.election.combinations import conflict
from ballot.election.counting.result import Result, Undecided
from ballot.election.messages import Definition, Rules
from ballot.election.method_rules import reads, unread_problem
from ballot.election.nobody import names_nobody
from ballot.election.phrases import problem_of
from ballot.election.validation import (
    ABOUT_CHARS_MAX,
    CANDIDATES_MAX,
    NAME_CHARS_MAX,
    OFFICERS_DECIDE_TIES,
    ONE_SEAT,
    SECRET_CANDIDATES_MAX,
    WORDING_CHARS_MAX,
    definition_problem,
    new_rules,
)
from ballot.election.vote import Vote
from ballot.i18n.language import later, say, say_count, translated
from ballot.i18n.local_time import BadTime, time_ms, zone_name
from ballot.i18n.machine_zone import machine_zone
from ballot.i18n.numbers import listing, whole_number
from ballot.office.draft.election_file import (
    QUESTIONS_MAX,
    BadFile,
    BadQuestion,
    PaperFile,
    PaperQuestion,
    Person,
    TooLarge,
)
from ballot.office.draft.reminders import hours_of
from ballot.office.draft.rule_menus import (
    CONDITIONS_MAX,
    clauses,
    is_half,
    quorum_condition,
    sent_formula,
    tidy,
)
from ballot.report.names import ANSWERS, NOBODY, own_answers, visible
from ballot.report.sentences import NAMES_MAX, answer

METHODS = {
    "motion": later("Yes or no"),
    "plurality": later("One choice for each seat"),
    "approval": later("As many choices as you like"),
    "irv": later("Ranking, for one seat"),
    "stv-scottish-wigm": later("Ranking, for several seats"),
    "stv-meek": later("Ranking, by Meek's method"),
    "schulze": later("Ranking, compared in pairs"),
    "star": later("Scores from 0 to 5"),
}
"""The counting methods that the form offers, with their labels. The command line has more."""
SEATS_PROBLEM = later("The number of seats must be a whole number, 1 or more, not “{text}”.")
CHOICES_PROBLEM = later("The number of choices must be a whole number, 1 or more, not “{text}”.")
_OF_PART = {
    "candidates": ("candidates", "statements", "none", "ordinary"),
    "answers": ("yes", "no", "abstain"),
    "seats": ("seats", "bloc"),
    "choices": ("choices",),
    "tie": ("tie",),
}
"""The fields of `QuestionForm` in each part of the form that only some methods have."""

DRAFT_CHARS_MAX = 200_000
"""The total length of a draft's texts.

Pages read all drafts, and a question must fit one command.
"""
TOO_MANY_QUESTIONS = later("A vote can have at most {n} questions. Move the rest to another vote.")

PAPER_END = "\n\n\n"
"""Separates the introduction from the first question's text, since both share its `about`."""

_WITH_WORDS = re.compile(r"more than|of (?:the )?all |members", re.IGNORECASE)
"""Matches a majority that only `Rules.majorities` can express."""
_BREAKS = re.compile(r"\n{3,}")
_LINK = re.compile(r"https?://\S")
_STATEMENT_FIELD = re.compile(r"statement([1-9][0-9]{0,3}):(.+)")
_ORDINARY_FIELD = re.compile(r"ordinary([1-9][0-9]{0,3}):(.+)")
_METHOD_FIELD = re.compile(r"method([1-9][0-9]{0,3})")


class BadDraft(ValueError):
    """A ballot paper is not complete or not possible; the message says what to change."""


def parts_of(method: str) -> list[str]:
    """Returns the parts of a question's form that a method has. The page hides the others."""
    is_motion = reads(method, "threshold")
    has = {
        "candidates": not is_motion,
        "answers": is_motion,
        "seats": method not in ONE_SEAT,
        "choices": reads(method, "max_choices") or reads(method, "max_ranks"),
        "tie": method in OFFICERS_DECIDE_TIES,
    }
    return [part for part in _OF_PART if has[part]]


class QuestionForm(msgspec.Struct, frozen=True, kw_only=True):
    """The form's fields for one question. `candidates` has one line per candidate."""

    title: str = ""
    about: str = ""
    method: str = "motion"
    seats: str = "1"
    choices: str = ""
    quorum: str = ""
    majority: str = ""
    candidates: str = ""
    none: str = ""
    """Whether members can vote for `NOBODY`: anything or nothing, as browsers send a check box."""
    yes: str = ""
    no: str = ""
    abstain: str = ""
    """The answers to a motion, in the language of the members; nothing for `ANSWERS`."""
    tie: str = ""
    """Whether officers decide ties, in the same way. Else a lot does, or a motion is rejected."""
    statements: tuple[tuple[str, str], ...] = ()
    """Pairs of a name and its statement, so the lines of `candidates` can be in any order.

    A statement stays when its name leaves the list: the officer may only have corrected the name.
    """
    bloc: str = ""
    """Whether `seats` applies to STAR. Earlier forms hid that field, but sent what was in it."""
    turnout: str = ""
    """Whether `quorum` is the `min_turnout` of an election. In earlier forms, it is a leftover."""
    ordinary: tuple[str, ...] = ()
    """The names that are ordinary candidates, although they look like "Re-open nominations"."""

    @property
    def as_shown(self) -> QuestionForm:
        """The question without the fields that its method hides.

        A draft keeps them, so that an officer can return to the earlier method.
        """
        hidden = _OF_PART.keys() - parts_of(self.method)
        empty = QuestionForm()
        return replace(self, **{n: getattr(empty, n) for part in hidden for n in _OF_PART[part]})

    @property
    def like_nobody(self) -> dict[str, bool]:
        """Each name such as "Re-open nominations", and whether it gets `none_of_the_above`."""
        ordinary = {*map(_same_name, self.ordinary)}
        return {name: _same_name(name) not in ordinary for name in self.names if names_nobody(name)}

    @property
    def names(self) -> list[str]:
        """The distinct names in `candidates`."""
        names = (_name_and_link(line)[0] for line in _lines(self.candidates))
        return [*{_same_name(name): name for name in names if name}.values()]

    @property
    def statements_by_name(self) -> dict[str, str]:
        """The statement of each of `names`, which can be empty."""
        texts = {_same_name(name): text for name, text in self.statements}
        return {name: texts.get(_same_name(name), "") for name in self.names}

    @property
    def stray_statements(self) -> dict[str, str]:
        """The statements of people who are not in `candidates`. Members do not see them."""
        listed = {*map(_same_name, self.names)}
        return {name: text for name, text in self.statements if _same_name(name) not in listed}

    @property
    def uses_seats(self) -> bool:
        """Whether `seats` applies. The form hides it for methods that always fill one."""
        return bool(self.bloc) if self.method == "star" else self.method not in ONE_SEAT

    @property
    def min_turnout(self) -> str:
        """The quorum of an election, as the officer has entered it."""
        return self.quorum if self.turnout and self.method != "motion" else ""

    @property
    def has_one_seat(self) -> bool:
        """Whether only one can win."""
        return not self.uses_seats or self.seats in ("", "1")


class DraftForm(msgspec.Struct, frozen=True, kw_only=True):
    """The whole form. Times are local ones, as in "2027-01-31 18:00"."""

    title: str = ""
    about: str = ""
    contact: str = ""
    opens: str = ""
    closes: str = ""
    time_zone: str = ""
    reminders: str = ""
    """Hours before the close, as in "48, 4": then those get a mail who have not voted."""
    secret: str = ""
    """Whether members vote with envelopes: anything or nothing, as browsers send a check box."""
    shares: str = ""
    """Whether members have different numbers of votes: anything or nothing, as a check box."""
    proxies: str = ""
    """For how many others a member can vote at most; nothing means that there is no limit."""
    language: str = ""
    """Of the mails and pages of members whose list has none, such as pl; nothing for English."""
    questions: tuple[QuestionForm, ...] = (QuestionForm(),)


def draft_of(form: Mapping[str, str]) -> DraftForm:
    """Returns what a browser has sent. The fields of question 2 are `title2`, `method2`, ...

    `statement2:Ann Lee` has a statement, and `owner2:Ann Lee` can give it to another candidate.
    `ordinary2:RON` says that RON is an ordinary candidate.
    """

    def given(name: str) -> str:
        return form.get(name, "").replace("\r\n", "\n")

    statements: dict[int, dict[str, str]] = {}
    ordinary: dict[int, list[str]] = {}
    for field in form:
        if found := _ORDINARY_FIELD.fullmatch(field):
            ordinary.setdefault(int(found[1]), []).append(found[2])
        if (found := _STATEMENT_FIELD.fullmatch(field)) and (text := given(field)):
            texts = statements.setdefault(int(found[1]), {})
            owner = given(f"owner{found[1]}:{found[2]}") or found[2]
            texts[owner] = f"{texts[owner]}\n\n{text}" if owner in texts else text

    def question(n: int) -> QuestionForm:
        sent = QuestionForm(
            **{name: given(f"{name}{n}") for name in _texts(QuestionForm())},
            statements=tuple(statements.get(n, {}).items()),
            ordinary=tuple(ordinary.get(n, ())),
        )
        is_motion = sent.method == "motion"
        rows = CONDITIONS_MAX if is_motion else 0
        has_turnout = bool(sent.turnout) and not is_motion
        quorum = sent_formula(form, "quorum", n, visible_rows=1 if has_turnout else rows)
        return replace(
            sent,
            majority=sent_formula(form, "majority", n, visible_rows=rows),
            quorum=quorum,
            bloc="1" if sent.method == "star" and not sent.has_one_seat else "",
            turnout="1" if has_turnout and quorum else "",
        )

    fields = {name: given(name) for name in DraftForm.__struct_fields__[:-1]}
    with suppress(BadTime):  # a draft keeps a wrong zone, and `definitions` reports it
        fields["time_zone"] = zone_name(fields["time_zone"])
    numbers = sorted(int(found[1]) for name in form if (found := _METHOD_FIELD.fullmatch(name)))
    questions = tuple(map(question, numbers))
    return DraftForm(**fields, questions=questions)


def check_size(form: DraftForm) -> None:
    """Raises BadDraft if a form is too large even for a draft."""
    parts = (_texts(form), *map(_texts, form.questions))
    size = sum(len(text) for texts in parts for text in texts.values())
    size += sum(len(name + text) for each in form.questions for name, text in each.statements)
    size += sum(len(name) for each in form.questions for name in each.ordinary)
    if size > DRAFT_CHARS_MAX:
        text = later(
            "This ballot paper has {n} characters, but the limit is {most}. Shorten it, or move "
            "some questions to another vote."
        )
        raise BadDraft(say(text, n=size, most=DRAFT_CHARS_MAX))


def length_problem(text: str, most: int = NAME_CHARS_MAX) -> str | None:
    """Returns the error message for a text that is too long, or None."""
    if len(text) <= most:
        return None
    problem = later("“{text}…” has {n} characters, but the limit is {most}. Shorten it.")
    return say(problem, text=" ".join(text[:30].split()), n=len(text), most=most)


def _texts(part: DraftForm | QuestionForm) -> dict[str, str]:
    fields = msgspec.structs.asdict(part)
    return {name: text for name, text in fields.items() if isinstance(text, str)}


def _check_lengths(part: DraftForm | QuestionForm) -> None:
    """Raises BadDraft if a field is too long. Fields that are added later get a limit too."""
    limits = {"about": WORDING_CHARS_MAX, "candidates": DRAFT_CHARS_MAX}
    for name, text in _texts(part).items():
        if problem := length_problem(text, limits.get(name, NAME_CHARS_MAX)):
            raise BadDraft(problem)


def definitions(form: DraftForm, key: str) -> dict[str, Definition]:
    """Returns the definition of each question, without its list of members. Raises BadDraft."""
    if not form.title:
        raise BadDraft(say("The vote needs a title."))
    if len(form.questions) > QUESTIONS_MAX:
        raise BadDraft(say(TOO_MANY_QUESTIONS, n=QUESTIONS_MAX))

    check_size(form)
    _check_lengths(form)
    if refused := conflict({"shares": form.shares, "secrecy": form.secret}):
        raise BadDraft(say(refused.advice))

    several, time_zone = len(form.questions) > 1, form.time_zone or machine_zone()
    questions = []
    for number, question in enumerate((each.as_shown for each in form.questions), start=1):
        try:
            title = form.title if not several else ""
            _check_lengths(question)
            _check_candidates(question, is_secret=bool(form.secret))
            questions.append(_question(question, title, by_share=bool(form.shares)))
        except (BadDraft, msgspec.ValidationError) as error:
            text = say("Question {n}: {text}", n=number, text=error) if several else str(error)
            raise BadDraft(text) from None
    if questions and (several or questions[0].about):
        questions[0].about = _joined(form.about, questions[0].about or "") or msgspec.UNSET
    elif questions:
        questions[0].about = _paragraphs(form.about) or msgspec.UNSET

    file = PaperFile(
        key=key,
        title=form.title,
        people="members",
        questions=tuple(questions),
        opens=form.opens or None,
        closes=form.closes or None,
        time_zone=time_zone,
    )
    try:
        hours_of(form.reminders)
    except ValueError as error:
        raise BadDraft(say("Reminders: {reason}.", reason=error)) from None
    if form.proxies and not limit_of(form.proxies):
        text = later(
            "The maximum number of proxy votes must be a whole number, 1 or more, not “{text}”."
        )
        raise BadDraft(say(text, text=form.proxies[:20]))

    try:
        zone = zone_name(time_zone)
        times = [time_ms(t, zone, only_once=True) for t in (form.opens, form.closes) if t]
        if len(times) > 1 and times[0] >= times[1]:
            raise BadDraft(say("Voting would close before it opens."))
        found = file.definitions(can_warn=False)
        if form.shares:
            found = {key: replace(each, roll="shares") for key, each in found.items()}
            if problem := next(filter(None, map(definition_problem, found.values())), None):
                raise BadFile(problem)
        for each in found.values():
            if problem := unread_problem(each.contest):
                raise BadFile(problem)
        return found
    except TooLarge as error:
        raise BadDraft(str(error)) from None
    except (BadFile, BadTime) as error:
        raise _impossible(error) from None


def _impossible(error: Exception) -> BadDraft:
    """Returns the error for a draft that breaks a rule about elections or times."""
    reason = translated(problem_of(error))
    if isinstance(error, BadQuestion):
        reason = say("Question {n}: {text}", n=error.number, text=translated(error.problem))
    return BadDraft(say("This is not possible: {reason}.", reason=reason))


def _paragraphs(text: str) -> str:
    """Returns a text with single blank lines, so that none of them is taken for `PAPER_END`."""
    return _BREAKS.sub("\n\n", text)


def _joined(of_paper: str, of_first: str) -> str:
    """Joins the introduction and the first question's text, which share a field in the log."""
    return f"{_paragraphs(of_paper)}{PAPER_END}{of_first}" if of_paper else of_first


def introduction_of(first: Definition) -> str:
    """Returns the text about all questions, which is stored in the first one."""
    introduction, end, _ = (first.about or "").partition(PAPER_END)
    return introduction if end else ""


def wording_of(definition: Definition, *, is_first: bool) -> str:
    """Returns a question's own text. In later questions, `PAPER_END` is just blank lines."""
    text = definition.about or ""
    return text.split(PAPER_END, 1)[-1] if is_first else text


def motion_buttons(form: DraftForm) -> dict[int, str]:
    """Returns buttons that ask yes or no, by the number of their question.

    They are for questions with a seat for each candidate: all of them would win.
    """
    buttons = {}
    for number, question in enumerate(form.questions, start=1):
        names = [_name_and_link(line)[0] for line in _lines(question.candidates)]
        has_seats = question.uses_seats and question.seats.isdecimal()
        seats = int(question.seats[:4]) if has_seats else 1
        too_many = len(form.questions) + len(names) - 1 > QUESTIONS_MAX
        can_say_no = question.method == "motion" or any(question.like_nobody.values())
        if 0 < len(names) <= seats and not (can_say_no or too_many):
            if len(names) <= NAMES_MAX:
                buttons[number] = say(
                    "Ask yes or no about {names}", names=listing(map(visible, names))
                )
            else:
                buttons[number] = say_count(
                    len(names),
                    "Ask yes or no about {n} candidate",
                    "Ask yes or no about each of {n} candidates",
                )
    return buttons


def with_motions(form: DraftForm, number: int) -> DraftForm:
    """Returns a form that asks yes or no about each candidate of a question, counted from 1."""
    before, questions = form.questions[: number - 1], form.questions[number - 1 : number]
    motions = []
    for question in questions:
        statements = question.statements_by_name
        for line in _lines(question.candidates):
            name, link = _name_and_link(line)
            title = answer(question.title or form.title, f"{name}?")
            texts = "\n\n".join(filter(None, (question.about, statements.get(name))))
            about = "\n".join(filter(None, (texts, link)))
            motions.append(QuestionForm(title=title, about=about, quorum=question.min_turnout))
    return msgspec.structs.replace(form, questions=(*before, *motions, *form.questions[number:]))


def with_ordinary(form: DraftForm, number: int, name: str) -> DraftForm:
    """Returns a form in which a name is an ordinary candidate of a question, counted from 1."""
    questions = tuple(
        replace(each, ordinary=(*each.ordinary, name)) if place == number else each
        for place, each in enumerate(form.questions, start=1)
    )
    return replace(form, questions=questions)


def with_question_moved(form: DraftForm, number: int, *, to: int) -> DraftForm:
    """Returns a form with a question in another position. Both are counted from 1."""
    questions = list(form.questions)
    questions.insert(to - 1, questions.pop(number - 1))
    return replace(form, questions=tuple(questions))


def form_of(sealed: Sequence[Definition], contact: str = "") -> DraftForm:
    """Returns the form for these questions, so that a new vote can start as a copy."""
    vote = Vote(sealed)
    of_paper = introduction_of(sealed[0])
    of_first = wording_of(sealed[0], is_first=True)
    is_one_text = len(sealed) == 1 and not of_paper
    return DraftForm(
        title=vote.title,
        about=of_first if is_one_text else of_paper,
        contact=contact,
        time_zone=vote.time_zone,
        secret="1" if vote.is_secret else "",
        shares="1" if vote.by_share else "",
        questions=(
            _question_form(sealed[0], "" if is_one_text else of_first),
            *(_question_form(each, each.about or "") for each in sealed[1:]),
        ),
    )


def run_off(definition: Definition, result: Result, *, is_first: bool) -> QuestionForm | None:
    """Returns a question between candidates whose tie left seats open or was decided by lot."""
    open_seats = [
        Undecided(tie.candidates, len(tie.chosen))
        for tie in result.ties
        if (tie.outcome, tie.by) == ("elected", "lot")
    ]
    if definition.contest.method == "star":  # the loser of a lot may have won a later seat
        open_seats = [each for each in open_seats if {*each.candidates} - {*result.winners}]
    open_seats += [result.undecided] if result.undecided else []
    if not open_seats:
        return None
    wording = wording_of(definition, is_first=is_first)
    if definition.contest.method == "motion":  # people answer it once more
        return _question_form(definition, wording)
    last = open_seats[-1]
    tied = tuple(each for each in definition.contest.candidates if each.id in last.candidates)
    contest = replace(definition.contest, candidates=tied, seats=last.seats, max_choices=None)
    return _question_form(replace(definition, contest=contest), wording)


def _question_form(definition: Definition, about: str) -> QuestionForm:
    contest = definition.contest
    rules, one_seat = contest.rules, contest.method in ONE_SEAT
    choices = contest.max_ranks or contest.max_choices
    candidates = () if contest.method == "motion" else contest.candidates
    # The form's own option stands in for one whose name would not get the flag back.
    boxed = [
        c
        for c in candidates
        if c.none_of_the_above and (c.name == NOBODY or not names_nobody(c.name))
    ]
    listed = [c for c in candidates if c not in boxed]
    unflagged = [c.name for c in listed if not c.none_of_the_above and names_nobody(c.name)]
    return QuestionForm(
        title=definition.title,
        about=about,
        method=contest.method,
        seats="1" if one_seat else str(contest.seats),
        choices=str(choices) if choices and "choices" in parts_of(contest.method) else "",
        quorum=str(rules.min_turnout or rules.quorum or "; ".join(rules.quorums or ())),
        turnout="1" if rules.min_turnout else "",
        bloc="1" if contest.method == "star" and contest.seats > 1 else "",
        majority=rules.threshold or rules.majority or "; ".join(rules.majorities or ()),
        candidates="\n".join(f"{c.name} {c.about}" if is_link(c.about) else c.name for c in listed),
        statements=tuple((c.name, c.about) for c in listed if c.about and not is_link(c.about)),
        none="1" if boxed else "",
        ordinary=tuple(unflagged) if definition.edition else (),  # before, nobody was asked
        tie="1" if rules.tie == "officers" else "",
        **own_answers(contest),
    )


def _question(form: QuestionForm, title: str, *, by_share: bool = False) -> PaperQuestion:
    form = replace(form, quorum=tidy(form.quorum), majority=tidy(form.majority))
    if form.method not in METHODS:
        raise BadDraft(say("Choose how people vote."))
    candidates = _candidates(form)
    if not (form.title or title):
        raise BadDraft(say("The question is missing."))

    is_stv = form.method.startswith("stv")
    if refused := conflict({"shares": by_share, "stv": is_stv, "ties for officers": form.tie}):
        raise BadDraft(say(refused.advice))

    min_turnout = None
    if form.min_turnout:
        min_turnout = _min_turnout(form.min_turnout, by_share=by_share)
        form = replace(form, quorum="")

    rules: dict[str, Any] = {}
    if reads(form.method, "threshold"):
        plain = {"quorum": _whole(form.quorum) or None, "threshold": form.majority or None}
        rules = _majorities(form, by_share=by_share) or plain
    elif form.quorum or form.majority:  # the page shows what is left in them
        text = later("This voting method does not use a quorum or a majority. Clear those fields.")
        raise BadDraft(say(text))
    if form.tie:
        rules["tie"] = "officers"
    rules["min_turnout"] = min_turnout

    given = {name: value for name, value in rules.items() if value is not None}
    seats = 1 if form.has_one_seat else _number(form.seats, SEATS_PROBLEM)
    return PaperQuestion(
        title=form.title or title,
        method=form.method,
        candidates=dict[str, str | Person](candidates),
        seats=seats,
        choices=_number(form.choices, CHOICES_PROBLEM) if form.choices else None,
        about=_paragraphs(form.about) or msgspec.UNSET,
        rules=msgspec.convert(new_rules(form.method, given, seats), Rules),
    )


def _check_candidates(form: QuestionForm, *, is_secret: bool) -> None:
    """Raises BadDraft if a question has too many candidates."""
    number = len(_lines(form.candidates)) + bool(form.none)
    if number > CANDIDATES_MAX:
        text = later("There are {n} candidates, but the limit is {most}. Split the question.")
        raise BadDraft(say(text, n=number, most=CANDIDATES_MAX))
    if is_secret and number > SECRET_CANDIDATES_MAX:
        text = later(
            "There are {n} candidates, but the limit for secret ballots is {most}. Split the "
            "question."
        )
        raise BadDraft(say(text, n=number, most=SECRET_CANDIDATES_MAX))


def _majorities(form: QuestionForm, *, by_share: bool) -> dict[str, Any]:
    """Returns the majority rules of a motion that counts both votes and members, or all of either.

    Without such words, a majority is a part of yes and no, and a quorum a number of members.
    """
    needed, quorums = clauses(form.majority), clauses(form.quorum)
    has_words = any(_WITH_WORDS.search(each) for each in (*needed, *quorums))
    has_several = len(needed) > 1 or (len(quorums) > 1 and all(map(quorum_condition, quorums)))
    if not (by_share or has_words or has_several):
        return {}
    needed = [each if " of " in each else f"{_with_more(each)} of votes" for each in needed]
    quorums = [_whole_quorum(each, by_share=by_share) for each in quorums]
    if problem := majorities.problem(needed, quorums):
        raise _impossible(BadFile(problem))
    return {"majorities": tuple(needed) or None, "quorums": tuple(quorums) or None}


def _min_turnout(formula: str, *, by_share: bool) -> str:
    """Returns the rule for the quorum of an election, which has one condition. Raises BadDraft."""
    rule = _whole_quorum(formula, by_share=by_share)
    if majorities.problem((), [rule]):
        text = later(
            "The quorum must be a single number or proportion, such as 45 or 25%, not “{text}”."
        )
        raise BadDraft(say(text, text=formula))
    return rule


def _with_more(part: str) -> str:
    """Turns "1/2" into "more than 1/2", which is what it means if each member has one vote."""
    return f"more than {part}" if is_half(part) else part


def _whole_quorum(clause: str, *, by_share: bool) -> str:
    """Completes a quorum's condition, so that it says what is counted. Raises BadDraft."""
    row = quorum_condition(clause)
    if row and row.is_more and row.part.isdecimal():
        text = later("For a fixed quorum such as {number}, choose “at least”.")
        raise BadDraft(say(text, number=row.part))
    if row is None or row.of:
        return clause  # `majorities.problem` says what is wrong
    if by_share:
        text = later("Choose whether the quorum of {value} counts votes or members.")
        raise BadDraft(say(text, value=row.part))
    return f"{clause} {'' if row.part.isdecimal() else 'of all '}members"


def _number(text: str, problem: str) -> int:
    if not (number := whole_number(text, 4)):
        raise BadDraft(say(problem, text=text[:20]))
    return number


def limit_of(text: str) -> int:
    """Parses a limit that an officer has typed. Returns 0 if it is empty or not a number."""
    return whole_number(text, 3) or 0


def _whole(text: str) -> int | str:
    return text if (number := whole_number(text, 8)) is None else number


def _candidates(form: QuestionForm) -> dict[str, Person]:
    """Returns the candidates by id. A line can end with a link."""
    lines = _lines(form.candidates)
    if form.method == "motion":
        return _answers(form)
    if not lines:
        raise BadDraft(say("Enter the candidates, one per line."))
    if len(lines) == 1:
        raise BadDraft(say("If there is only one candidate, ask a yes-or-no question instead."))

    found: dict[str, Person] = {}
    names, untried = set[str](), dict[str, Iterator[str]]()
    statements, like_nobody = form.statements_by_name, form.like_nobody
    for line in lines:
        name, link = _name_and_link(line)
        if not name:
            raise BadDraft(say("The link {link} needs a name in front of it.", link=line[:80]))
        if problem := length_problem(name) or length_problem(link, ABOUT_CHARS_MAX):
            raise BadDraft(problem)
        if name.casefold() in names:
            text = later("“{name}” appears twice. Add something that tells the two apart.")
            raise BadDraft(say(text, name=name))
        names.add(name.casefold())
        stem = _stem(name)  # the same for all names without Latin letters
        id = next(id for id in untried.setdefault(stem, _ids(stem)) if id not in found)
        about = _about(name, statements.get(name, ""), link) or msgspec.UNSET
        found[id] = Person(name, about=about, none_of_the_above=like_nobody.get(name, False))
    if form.none:
        if NOBODY.casefold() in names:
            text = later("“{name}” appears twice. Remove it from the list.")
            raise BadDraft(say(text, name=NOBODY))
        found[id_of_name(NOBODY, found)] = Person(NOBODY, none_of_the_above=True)
    return found


def _about(name: str, statement: str, link: str) -> str:
    """Appends a link to a statement, since a candidate has only one text. Raises BadDraft."""
    if not statement:
        return link
    end = f"\n\n{link}" if link else ""
    if problem := length_problem(statement, max(0, ABOUT_CHARS_MAX - len(end))):
        raise BadDraft(say("{text}: {more}", text=name, more=problem))
    return statement + end


def is_link(about: str | msgspec.UnsetType) -> bool:
    """Returns whether the text about a candidate is only the address of a page."""
    return bool(about) and re.fullmatch(r"https?://[^\s\"'<>]+", str(about)) is not None


def _same_name(name: str) -> str:
    return " ".join(name.split()).casefold()


def _answers(form: QuestionForm) -> dict[str, Person]:
    """Returns the answers to a motion. Their ids are always English, since rules read them."""
    given = [form.yes, form.no, form.abstain]
    names = [" ".join(name.split()) or usual for name, usual in zip(given, ANSWERS, strict=True)]
    if len({name.casefold() for name in names}) < len(names):
        raise BadDraft(say("Two answers are the same."))
    return {usual.lower(): Person(name) for usual, name in zip(ANSWERS, names, strict=True)}


def _lines(text: str) -> list[str]:
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]


def _name_and_link(line: str) -> tuple[str, str]:
    """Returns the name of a candidate, and the link at the end of the line, if any."""
    link = _LINK.search(line, line.rfind(" ") + 1)
    if link is None:
        return line, ""
    name = line[: link.start()].rstrip()
    return name[:-1].rstrip() if name.endswith(("|", ";")) else name, line[link.start() :]


def id_of_name(name: str, taken: Container[str]) -> str:
    """Returns a short, unused id made from the letters of a name."""
    return next(id for id in _ids(_stem(name)) if id not in taken)


def _stem(name: str) -> str:
    plain = unicodedata.normalize("NFKD", name).encode("ascii", "ignore").decode().lower()
    return "-".join(re.findall(r"[a-z0-9]+", plain))[:40].strip("-") or "no-name"


def _ids(stem: str) -> Iterator[str]:
    yield stem
    yield from (f"{stem}-{number}" for number in count(2))
