"""The history of an election in sentences, in the language of the reader."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

import msgspec

from ballot.election.history import RECOVERED, RESTORED, Change
from ballot.election.officers import CLUSTER, SCHEDULE
from ballot.i18n.language import later, say, say_count
from ballot.i18n.local_time import local_text, time_text, zone_label
from ballot.i18n.numbers import listing
from ballot.installation import current_installation
from ballot.report.action_words import WORDS_OF_KIND
from ballot.report.box_numbers import box_line
from ballot.report.names import visible
from ballot.report.opening_status import holder_name
from ballot.report.sentences import answer

TOGETHER_MS = 60_000
"""Equal changes of several questions within this time are one change of the vote."""

SENTENCES = {
    "election_created": later("Sealed: questions and rules can no longer be changed"),
    RECOVERED: later("The election resumed after data was lost. Some ballots may be missing"),
    RESTORED: later(
        "The server was restored from its backup of {time}. Later ballots and changes are missing"
    ),
    "links_downloaded": later("{names} downloaded the links for {who} and could use them to vote"),
    "backup_made": later("{names} made a backup protected by a passphrase"),
    **{kind: words.done for kind, words in WORDS_OF_KIND.items()},
}
"""By the kind of a change. A text with `{names}` names the officers itself."""
_OTHER_REQUEST = later("for a change of another kind ({kind})")
_OTHER_MAIL = later("an email")
_OTHER_CHANGE = later("There was a change of another kind: {kind}")
_OPENED = {
    ("outer", ""): later("{community} opened the outer envelopes"),
    ("inner", ""): later("{community} opened the inner envelopes"),
    ("outer", "few"): later(
        "{community} found fewer than five ballots and did not open the outer envelopes"
    ),
    ("inner", "few"): later(
        "{community} found fewer than five ballots and did not open the inner envelopes"
    ),
    ("outer", "others"): later(
        "{community} had already opened a different set of outer envelopes and did not open these"
    ),
    ("inner", "others"): later(
        "{community} had already opened a different set of inner envelopes and did not open these"
    ),
}
_DECLINED = {
    "who": later("members"),
    "time": later("another time"),
    "community": later("another community"),
    "candidate": later("a candidate"),
    "new_name": later("another one"),
    "tied": later("candidates"),
    "winners": later("another one"),
    "how": later("in another way"),
}
"""What the sentence of a declined request says in place of its names."""
_MAILS = {
    "invitation": later("the invitation"),
    "reminder": later("a reminder"),
    "result": later("the result"),
}


class Line(msgspec.Struct, frozen=True):
    """One line of the displayed history: a time, and what happened.

    Its times are in the time `zone`, which a page names only once. A history with a line that
    `is_warning` is never folded.
    """

    at: str
    text: str
    zone: str = ""
    is_warning: bool = False
    invalidates_ballot: bool = False


def history_line(kind: str, at: int, text: str, time_zone: str) -> Line:
    """Returns the line for a change of this kind, at a time in ms since 1970."""
    is_loss = kind in (RECOVERED, RESTORED)
    return Line(
        local_text(at, time_zone),
        text,
        zone_label(time_zone) or "UTC",
        is_warning=is_loss,
        invalidates_ballot=kind == "ballot_invalidated",
    )


def history_lines(changes: Iterable[Change], time_zone: str) -> list[Line]:
    """Returns a line for each change, the oldest first."""
    if current_installation().alone:  # see `box_numbers`; the API's `sentence` keeps the number
        changes = (msgspec.structs.replace(each, box="") for each in changes)
    return [
        history_line(each.kind, each.at, sentence(each, time_zone, local_text), time_zone)
        for each in changes
    ]


def merged_lines(changes: Iterable[tuple[str, int, Line]], titles: Mapping[str, str]) -> list[Line]:
    """Returns the history of a whole vote. What has happened to all questions stands once.

    `changes` have their question and their time in ms, the oldest first. A line stands where the
    last of its questions has it, so that no question has a change after the common close.
    """
    groups: list[dict[str, tuple[int, int, Line]]] = []
    recent: dict[str, list[dict[str, tuple[int, int, Line]]]] = {}
    for place, (key, at, line) in enumerate(changes):
        same = [g for g in recent.get(line.text, ()) if at - min(g.values())[1] <= TOGETHER_MS]
        if (group := next((each for each in reversed(same) if key not in each), None)) is None:
            groups.append(group := {})
            same.append(group)
        group[key], recent[line.text] = (place, at, line), same
    lines = []
    for group in sorted(groups, key=lambda each: max(each.values())[0]):
        line = max(group.values())[2]
        if len(group) < len(titles):
            where = listing(title for key, title in titles.items() if key in group)
            line = msgspec.structs.replace(line, text=answer(where, line.text))
        lines.append(line)
    return lines


def sentence(change: Change, time_zone: str, as_text: Callable[[int, str], str] = time_text) -> str:
    """Returns what happened, by whom and why. A kind of a newer version has a neutral sentence."""
    if change.after_box:  # the writer does that at once, whatever the schedule says
        return say("Voting closed because the paper ballots were counted.")
    by = [visible(name) for name in change.by if name not in (SCHEDULE, CLUSTER)]
    time = change.closes or change.backup_at
    values = _values(change, as_text(time, time_zone) if time else "")
    text, names_officers = _happened(change, values, listing(by) if by else "")
    if SCHEDULE in change.by:
        text = say("{text} as scheduled", text=text)
    elif CLUSTER in change.by and current_installation().alone:
        text = say("{text}, using the server token", text=text)
    elif CLUSTER in change.by:
        text = say("{text}, using the cluster token", text=text)
    if by and not names_officers:
        text = say("{text}, by {names}", text=text, names=listing(by))
    if change.reason:
        text = say("{text}: {more}", text=text, more=visible(change.reason))
    more = [*_about_box(change, values["time"])]
    if not change.reason or (more and not text.endswith(".")):
        text = f"{text}."
    return " ".join((text, *more))


def _about_box(change: Change, closes: str) -> Iterator[str]:
    """Yields the sentences with which officers check the ballots on paper."""
    if change.box:
        yield box_line(change.box)
    for name, members in change.marked:
        yield say_count(
            members,
            "{name} marked {n} member as voting on paper.",
            "{name} marked {n} members as voting on paper.",
            name=visible(name),
        )
    if change.set_aside:
        links = say_count(
            change.new_codes,
            "A new link was created for {n} member",
            "New links were created for {n} members",
        )
        yield f"{links}."
        if closes:
            yield say("Voting closes: {time}.", time=closes)


def _values(change: Change, time: str) -> dict[str, str]:
    """Returns what stands in the sentences of this change."""
    members = change.members - change.repeated
    who = say_count(members, "{n} member", "{n} members")
    mail = say(_MAILS.get(change.mail, _OTHER_MAIL))
    tied, winners = (
        listing(map(visible, names or (say("nobody"),))) for names in (change.tied, change.winners)
    )
    return {
        "who": say("at most {who}", who=who) if change.mail == "reminder" else who,
        "time": time,
        "mail": say("{mail}, in their own words,", mail=mail) if change.own_text else mail,
        "community": visible(change.community),
        "candidate": visible(change.candidate),
        "new_name": visible(change.new_name),
        "tied": tied,
        "winners": winners,
        "how": visible(change.how),
    }


def _happened(change: Change, values: dict[str, str], by: str) -> tuple[str, bool]:
    """Returns what happened, and whether this names the officers."""
    match change.kind:
        case "action_requested":
            if change.new_codes:
                request = say("to give {who} a new link", **values)
            else:
                request = _request(change.asks_for, values)
            return say("{names} asked {request}", names=by, request=request), True
        case "action_declined":
            declined = values | {name: say(text) for name, text in _DECLINED.items()}
            request = _request(change.asks_for, declined)
            return say("{names} declined the request {request}", names=by, request=request), True
        case "opening_reported":
            text = _OPENED[change.step or "outer", change.refused]
            return say(text, community=visible(holder_name(change.community))), False
        case kind if kind in SENTENCES:
            done = SENTENCES[kind]
            if isinstance(done, str):
                return say(done, names=by, **values), "{names}" in done
            return done(change), False
        case kind:
            return say(_OTHER_CHANGE, kind=_words(kind)), False


def _request(kind: str, values: dict[str, str]) -> str:
    words = WORDS_OF_KIND.get(kind)
    return say(words.asked if words else _OTHER_REQUEST, kind=_words(kind), **values)


def _words(kind: str) -> str:
    return visible(kind.replace("_", " "))
