"""The texts of all mails, and how officers change them. Each line is translated by itself.

A text has placeholders such as `{name}`. A line whose placeholder has no content is left out, such
as the one with `{second link}` for a single community.

The store keeps the text with its placeholders. Only `filled` puts names and codes in, when a mail
is sent or displayed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache

import msgspec

from ballot.election.candidates import sentences
from ballot.election.codes import new_code
from ballot.election.officers import SECRETS, SUBJECT_CHARS_MAX, TEXT_CHARS_MAX
from ballot.election.phrases import PLACEHOLDER
from ballot.files.lists.links import SECOND_LINK, personal_link
from ballot.i18n.language import (
    Language,
    address,
    current,
    language,
    languages,
    later,
    left_to_right,
    say,
    speaking,
)
from ballot.i18n.numbers import listing, when
from ballot.installation import current_installation
from ballot.office.clock import now_ms
from ballot.office.database import CODE_MARK, Mail, MailKind, Member, StoredVote, hash_text
from ballot.report.names import visible
from ballot.report.stages import ABOUT_BALLOTS, WITH_LINKS, Stage, stage_of

TO_NON_VOTERS = ("reminder", "new time")
PLACEHOLDERS = (
    *("name", "vote", "link", "second link", "code"),
    *("opening time", "closing time", "contact", "result"),
)
NO_NAME, NO_CONTACT = later("member"), later("Just reply to this email.")
SAMPLE = "Sample: "
HIDDEN = "····-····-····-····"
"""Replaces a code for readers who may not see it."""

_MARKED = re.compile(f"{CODE_MARK}(\\d+){CODE_MARK}")
_LINK = f"(?:{'|'.join(map(re.escape, SECRETS))})"
_OPENING_LINE = re.compile(r".*\{opening time\}.*\n")
"""Mailings of earlier versions lack this line."""
_JOINED = re.compile(rf"(?<=[^ \n]){_LINK}|{_LINK}(?=[^ \n])")


class Template(msgspec.Struct, frozen=True):
    """The subject and the text of a mail, with placeholders."""

    subject: str
    text: str


REQUIRED_LINES = {
    "second link": later(
        "If it does not open, vote on the site of another community: {second link}"
    ),
    "code": later("If a page asks for your code: {code}"),
    "opening time": later("Voting opens: {opening time}."),
    "closing time": later("Voting closes: {closing time}."),
    "contact": later("Questions? {contact}"),
}
"""The lines that every email with a link contains. If an officer deletes one, it is appended."""

MAY_VOTE_AGAIN = later(
    "Until voting closes, you can open your link and vote again. Only your last ballot counts."
)
"""A line in emails about ballots. It is omitted if the email is sent after the close."""

_OPENS = REQUIRED_LINES["opening time"]
_LINES = "\n".join(REQUIRED_LINES.values())
_SECRET = later("Do not share this email. Anyone with your link can vote in your place.")
_NOT_YOU, _QUESTIONS = (
    later("If this was not you, please tell us: {contact}"),
    REQUIRED_LINES["contact"],
)


def _mail(subject: str, *paragraphs: str) -> Template:
    return Template(subject, "\n\n".join((later("Dear {name},"), *paragraphs)) + "\n")


TEMPLATES: dict[MailKind, Template] = {
    "invitation": _mail(
        later("{vote}: your link to vote"),
        later("Here is your personal link to vote in “{vote}”:"),
        *("{link}", _LINES, _SECRET),
    ),
    "reminder": _mail(
        later("{vote}: reminder to vote"),
        later("We have not yet received your ballot for “{vote}”. Here is your personal link:"),
        *("{link}", _LINES.replace(f"{_OPENS}\n", ""), _SECRET),
    ),
    "new link": _mail(
        later("{vote}: your new link"),
        later("Here is your new personal link to vote in “{vote}”:"),
        "{link}",
        later(
            "Your old link is no longer valid. If you used it to vote, that ballot no longer "
            "counts, so please vote again."
        )
        + "\n"
        + later("Any paper ballot that you have already handed in will not be counted.")
        + f"\n{_LINES}",
        _SECRET,
    ),
    "link": _mail(
        later("{vote}: your link, sent again"),
        later("Someone asked us to resend your link to vote in “{vote}”. Here it is:"),
        *("{link}", _LINES, _SECRET),
    ),
    "receipt": _mail(
        later("{vote}: your ballot is in the box"),
        later("Your ballot for “{vote}” is in the box."),
        *(_NOT_YOU, MAY_VOTE_AGAIN),
    ),
    "replaced": _mail(
        later("{vote}: your ballot was replaced"),
        later("Your ballot for “{vote}” has been replaced by a newer one."),
        *(_NOT_YOU, MAY_VOTE_AGAIN),
    ),
    "on paper": _mail(
        later("{vote}: you are voting on paper"),
        later(
            "The officers have recorded that you are voting on paper in “{vote}”, so you can no "
            "longer vote with your personal link."
        ),
        _NOT_YOU,
    ),
    "proxy": _mail(
        later("{vote}: {proxy} will vote on your behalf"),
        later(
            "Your link for “{vote}” goes to {proxy}, who will vote on your behalf. You will "
            "receive an email once they have voted."
        ),
        later("If this is wrong, or if you would like to vote yourself, please tell us: {contact}"),
    ),
    "new time": _mail(
        later("{vote}: new closing time"),
        later("The closing time for “{vote}” has changed."),
        *(REQUIRED_LINES["closing time"], later("Your personal link stays the same."), _QUESTIONS),
    ),
    "candidates": _mail(
        later("{vote}: a change to the candidates"),
        later("The ballot paper for “{vote}” has changed:"),
        "{changes}",
        later(
            "If you have voted, your ballot is still in the box. Until voting closes, you can open "
            "your personal link and vote again."
        ),
        _QUESTIONS,
    ),
    "restored": _mail(
        later("{vote}: please vote again"),
        later("The server of “{vote}” was restored from a backup, so recent ballots are missing."),
        later(
            "If you or your proxy have voted, please vote again with the same link, even if you "
            "have a receipt. Only your last ballot counts."
        ),
        _QUESTIONS,
    ),
    "void": _mail(
        later("{vote}: this vote is void"),
        later(
            "The officers have declared the vote “{vote}” void. None of the ballots count, and you "
            "can no longer vote."
        ),
        *(later("See what happened: {result}"), _QUESTIONS),
    ),
    "result": _mail(
        later("{vote}: the result"),
        later("You can see the result of “{vote}” here:"),
        *("{result}", _QUESTIONS),
    ),
}
"""The texts that officers begin with.

`is_usual` compares saved mailings with the invitation, the reminder and the result, so a reworded
line of these needs an entry in `_EARLIER_LINES`. `MAY_VOTE_AGAIN` must stay: `filled` looks for
it in waiting emails.
"""

_LINK_AFTER_CLOSE = _mail(
    TEMPLATES["link"].subject,
    later(
        "Someone asked us to resend your link for “{vote}”. Voting has closed, but you can still "
        "use the link to check your ballot number:"
    ),
    "{link}",
    later("If it does not open, use the site of another community: {second link}")
    + f"\n{REQUIRED_LINES['code']}\n{_QUESTIONS}",
    later("Do not share this email."),
)
"""Replaces the text of a link that is sent after the close, even if it was requested before."""

_BY_PROXY = later("It was cast with the link that was given to your proxy, {proxy}.")
_NO_PROXY = later("If you did not appoint a proxy, please tell us: {contact}")
TO_REPRESENTED: dict[MailKind, Template] = {
    "receipt": _mail(
        TEMPLATES["receipt"].subject,
        later("Your ballot for “{vote}” is in the box.") + f"\n{_BY_PROXY}",
        _NO_PROXY,
    ),
    "replaced": _mail(
        TEMPLATES["replaced"].subject,
        later("Your ballot for “{vote}” has been replaced by a newer one.") + f"\n{_BY_PROXY}",
        _NO_PROXY,
    ),
    "on paper": _mail(
        later("{vote}: your paper ballot was handed out"),
        later("The officers have recorded that your paper ballot for “{vote}” was handed out.")
        + "\n"
        + later("Your proxy, {proxy}, can no longer vote for you online."),
        later("If neither you nor your proxy received it, please tell us: {contact}"),
    ),
    "new time": _mail(
        TEMPLATES["new time"].subject,
        later("The closing time for “{vote}” has changed."),
        REQUIRED_LINES["closing time"],
        later("Your proxy, {proxy}, can still use the same link."),
        _QUESTIONS,
    ),
    "candidates": _mail(
        TEMPLATES["candidates"].subject,
        later("The ballot paper for “{vote}” has changed:"),
        "{changes}",
        later(
            "If your proxy, {proxy}, has voted for you, your ballot is still in the box. Until "
            "voting closes, your proxy can vote again."
        ),
        _QUESTIONS,
    ),
}
"""The texts for members whose proxy has their link.

The name has a line of its own, which is left out if the proxy ends while the email is waiting.
"""

REMOVED = later("The officers have removed you from the list of members for “{vote}”.")
LINK_REPLACED = later("The officers have replaced your personal link for “{vote}” with a new one.")
DECLARED_INVALID = later("The officers have declared your ballot for “{vote}” invalid.")
"""The actions of officers that take back a receipt: see `receipt_corrections`."""

_EARLIER_LINES = {
    "If it does not open, vote at another community: {second link}": REQUIRED_LINES["second link"],
    "Keep this mail to yourself: who has your link can vote in your place.": _SECRET,
    "this is your personal link to vote in “{vote}”:": (
        "Here is your personal link to vote in “{vote}”:"
    ),
    "{vote}: your ballot is missing": TEMPLATES["reminder"].subject,
    "your ballot in “{vote}” is still missing. This is your personal link:": (
        "We have not yet received your ballot for “{vote}”. Here is your personal link:"
    ),
    "the result of “{vote}” is here:": "You can see the result of “{vote}” here:",
}
"""The default lines of earlier versions, which saved mailings can contain, and their successors."""


def language_for(member: Member, vote: StoredVote, *, link: bool = False) -> Language:
    """Returns a member's language.

    An email with the `link` uses that of the proxy, if there is one.
    """
    code = member.proxy.language if link and member.proxy else member.language
    return language(code or vote.paper.language)


def link_of(member: Member, vote: StoredVote, site: str, code: str, query: str) -> str:
    """Returns a member's personal link. A proxy's link also says whose ballot it opens."""
    name = " ".join(member.name.split()) or member.email
    return personal_link(site, vote.key, code, query, name if member.proxy else "")


def usual_text(kind: MailKind, to: Language, *, has_proxy: bool = False) -> Template:
    """Returns the default text of an email, in a language."""
    return _usual_text(kind, to, current_installation().alone, has_proxy)


@cache
def _usual_text(kind: MailKind, to: Language, alone: bool, has_proxy: bool = False) -> Template:
    english = TO_REPRESENTED[kind] if has_proxy and kind in TO_REPRESENTED else TEMPLATES[kind]
    lines = english.text.split("\n")
    with speaking(to):
        text = "\n".join(
            _translated(x) for x in lines if not (alone and x == REQUIRED_LINES[SECOND_LINK])
        )
        return Template(say(english.subject), text)


def _offered(names: Iterable[str], kind: MailKind = "invitation") -> list[str]:
    """Returns the placeholders that can have a value at this site, in this kind of email."""
    empty = {SECOND_LINK: current_installation().alone, "opening time": kind == "reminder"}
    return [name for name in names if not empty.get(name)]


def _translated(line: str) -> str:
    return say(line) if PLACEHOLDER.sub("", line).strip() else line


def is_usual(kind: MailKind, template: Template) -> bool:
    """Returns whether a text is the default in any language, in this version or an earlier one."""
    subject, text = (
        "\n".join(_EARLIER_LINES.get(line, line) for line in part.split("\n"))
        for part in (template.subject, template.text)
    )
    usual = (
        _usual_text(kind, each, alone)
        for each in languages().values()
        for alone in (False, True)  # a server can have become a community since
    )
    return any(
        subject == each.subject and text in (each.text, _OPENING_LINE.sub("", each.text))
        for each in usual
    )


def has_links(template: Template) -> bool:
    """Returns whether members get a link or a code with this text."""
    return any(secret in template.text for secret in SECRETS)


def placeholders() -> str:
    """Returns all placeholders that officers can write, as "{name}, {vote} and {link}"."""
    return listing(f"{{{name}}}" for name in _offered(PLACEHOLDERS))


def template_problem(kind: MailKind, template: Template) -> str | None:
    """Returns one sentence on what is wrong with an officer's text, or None."""
    subject, text = template.subject, template.text
    in_subject, in_text = (set(PLACEHOLDER.findall(part)) for part in (subject, text))
    own = {"candidates": {"changes"}, "proxy": {"proxy"}}.get(kind, set())
    if unknown := sorted((in_subject | in_text) - {*PLACEHOLDERS} - own):
        word, words = f"{{{unknown[0][:40]}}}", placeholders()
        return say(
            "{word} is not a known placeholder. Use one of these: {words}.", word=word, words=words
        )
    if secret := [each for each in SECRETS if each in subject]:
        return say(
            "Other people can easily see a subject line. Put {word} in the text instead.",
            word=secret[0],
        )
    if kind in WITH_LINKS and "link" not in in_text:
        return say("The text must contain {link}. Without it, members cannot vote.")
    if joined := _JOINED.search(text):  # such as https://other.example/?{code}
        problem = later(
            "Put a space before and after {word}, or it will run into the text next to it."
        )
        return say(problem, word=joined[0])
    if not subject.strip() or not text.strip():
        return say("An email needs both a subject and some text.")
    if len(subject) > SUBJECT_CHARS_MAX:
        return say("The subject is longer than {n} characters.", n=SUBJECT_CHARS_MAX)
    if len(text) > TEXT_CHARS_MAX:
        return say("The text is longer than {n} characters.", n=TEXT_CHARS_MAX)

    for each in {*subject, *text} - {*"\n\t"}:
        if visible(each).startswith("[U+"):
            return say("Remove the invisible character {character}.", character=visible(each))
    return None


def can_get(kind: MailKind, member: Member) -> bool:
    """Returns whether a member has an address for a mail.

    A receipt also goes to one that an officer has marked as wrong: else that officer could vote in
    place of this member, and nobody would notice.
    """
    if kind in WITH_LINKS and member.proxy:
        return bool(member.proxy.email)
    is_about_ballot = kind in ABOUT_BALLOTS or (kind == "void" and member.voted_at > 0)
    return bool(member.email) and (is_about_ballot or not member.wrong)


def new_mails(
    kind: MailKind,
    vote: StoredVote,
    members: Iterable[Member],
    now: int,
    template: Template | None = None,
) -> list[Mail]:
    """Returns a mail for each of these members who should get one of this kind.

    That is nobody without a valid code or a good address. Some mails are only for those who have
    not voted. Without a `template` of the officers, each gets the usual text in the own language.
    """
    own = None if template is None or is_usual(kind, template) else template
    texts = dict[tuple[str, bool], Template]()
    mails = []
    for member in members:
        if not member.code or not can_get(kind, member):
            continue
        if kind in TO_NON_VOTERS and member.voted_at:
            continue

        to = language_for(member, vote, link=kind in WITH_LINKS)
        has_proxy = member.proxy is not None
        if (to.code, has_proxy) not in texts:
            chosen = own or usual_text(kind, to, has_proxy=has_proxy)
            texts[to.code, has_proxy] = _with_links(kind, chosen, to)

        text = texts[to.code, has_proxy]
        mails.append(
            Mail(
                key=vote.key,
                member=member.number,
                kind=kind,
                address=member.link_email if kind in WITH_LINKS else member.email,
                subject=text.subject,
                text=text.text,
                code=hash_text(member.code) if has_links(text) else "",
                at=now,
                language=to.code if to.query else "",
            )
        )
    return mails


def receipt_corrections(
    action: str, vote: StoredVote, members: Iterable[Member], now: int
) -> Iterator[Mail]:
    """Yields the emails that tell members what officers have done to their ballots.

    `action` is a sentence such as `REMOVED`. The emails have no greeting, because a new link can
    give the entry the name of a new owner. They are stored as "replaced": earlier versions cannot
    read a new kind, and this one also goes to an address that is marked as wrong.
    """
    subject = later("{vote}: your ballot no longer counts")
    action += "\n" + later("The ballot that was cast in your name no longer counts.")
    lines = *action.split("\n"), "", _QUESTIONS, ""

    for mail in new_mails("replaced", vote, members, now):
        with speaking(language(mail.language)):
            translated = {"subject": say(subject), "text": "\n".join(map(_translated, lines))}
        yield msgspec.structs.replace(mail, **translated)


def _with_links(kind: MailKind, template: Template, to: Language) -> Template:
    """Adds the lines that every email with a link must contain."""
    if kind not in WITH_LINKS:
        return template
    with speaking(to):
        missing = [
            say(REQUIRED_LINES[x])
            for x in _offered(REQUIRED_LINES, kind)
            if f"{{{x}}}" not in template.text
        ]
    return Template(template.subject, "\n".join([template.text.rstrip(), *missing, ""]))


def sample_mail(
    kind: MailKind,
    vote: StoredVote,
    address: str,
    now: int,
    template: Template | None = None,
    language: str = "",
) -> Mail:
    """Returns a mail as members will get it, for an officer. Its code is not valid."""
    nobody = msgspec.structs.replace(_nobody(address), language=language)
    (mail,) = new_mails(kind, vote, [nobody], now, template)
    return msgspec.structs.replace(mail, kind="sample", subject=f"{SAMPLE}{mail.subject}")


def _nobody(address: str) -> Member:
    return Member(number=0, name="Sample Member", email=address, code=new_code(bytes(10)))


def filled(
    mail: Mail,
    vote: StoredVote,
    members: Iterable[Member],
    sites: Sequence[str],
    *,
    shows_codes: bool = True,
) -> Template:
    """Returns the subject and the text of a mail as it is sent, or without its codes.

    `members` are those of the mail. `sites` are the addresses of the own community, and of a second
    one, if any. The name of the organisation ends the text.
    """
    with speaking(language(mail.language)):
        written = _written(mail, vote, [*members], sites, shows_codes=shows_codes)
    if name := one_line(current_installation().name):
        return Template(written.subject, f"{written.text}\n{name}\n")
    return written


def _written(
    mail: Mail, vote: StoredVote, members: list[Member], sites: Sequence[str], *, shows_codes: bool
) -> Template:
    people = [_nobody(mail.address)] if mail.kind == "sample" else members
    codes = {member.number: member.code if shows_codes else HIDDEN for member in people}
    if mail.complete:
        complete = _MARKED.sub(lambda found: codes.get(int(found[1])) or HIDDEN, mail.text)
        return Template(mail.subject, complete)

    present = mail.text.replace(f"\n{say(MAY_VOTE_AGAIN)}\n", "") if vote.closed_at else mail.text
    is_after_close = mail.kind == "link" and bool(vote.closed_at or vote.counts_slips)
    if is_after_close:
        present = "\n".join(map(_translated, _LINK_AFTER_CLOSE.text.split("\n")))
    subject, text = (
        [PLACEHOLDER.split(line) for line in part.splitlines()] for part in (mail.subject, present)
    )
    of_vote = _of_vote(vote, sites)
    subjects: list[str] = []
    texts: list[str] = []
    for member in people:
        code = codes[member.number] or HIDDEN
        links = [link_of(member, vote, site, code, current().query) for site in sites[:2]]
        represents = member.proxy if mail.kind in WITH_LINKS else None
        name = one_line(member.name) or say(NO_NAME)
        content = {
            **of_vote,
            "name": one_line(represents.name) if represents else name,
            "proxy": one_line(member.proxy.name) if member.proxy else "",
            "link": links[0],
            "second link": "".join(links[1:]),
            "code": left_to_right(code),
        }
        whose = " (" + say("on behalf of {name}", name=name) + ")" if represents else ""
        subjects.append(f"{' '.join(_filled(subject, content).split())}{whose}")
        if represents:
            first = (
                say("This link is for the ballot of {name}.", name=name)
                if is_after_close
                else say("The link in this email lets you vote on behalf of {name}.", name=name)
            )
            texts.append(f"{first}\n\n{_filled(text, content)}")
        else:
            texts.append(_filled(text, content))
    if vote.is_of_guests:
        guests = community_of(vote)
        texts.append(
            say(
                "This email is from the officers of {name}, who are using this site as guests.",
                name=guests,
            )
            + "\n"
        )
    return Template(subjects[0] if subjects else mail.subject, "\n\n".join(texts))


def stage_of_vote(vote: StoredVote) -> Stage:
    """Returns the stage of a sealed vote, as the site saw it last."""
    if vote.is_void:
        return stage_of("voided")
    if vote.counts_slips:
        return stage_of("open", awaits_paper_ballots=True)
    return stage_of("certified" if vote.ended_at else "closed" if vote.closed_at else "open")


def opening_time(vote: StoredVote, now: int) -> int:
    """Returns when a vote opens by itself, or 0 if it has opened or officers will open it."""
    opens = vote.whole.opens
    return opens if now < opens and not (vote.opened_early or vote.closed_at) else 0


def community_of(vote: StoredVote) -> str:
    """Returns the community whose officers have begun a vote."""
    return vote.key.partition("/")[0].upper()


def _of_vote(vote: StoredVote, sites: Sequence[str]) -> dict[str, str]:
    """Returns the values of the placeholders that are the same for all members."""
    whole = vote.whole
    closes = vote.closes or whole.closes
    return {
        "vote": one_line(whole.title or vote.key),
        "opening time": when(opening_time(vote, now_ms()), whole.time_zone),
        "closing time": when(closes, whole.time_zone),
        "contact": one_line(vote.contact) or say(NO_CONTACT),
        "changes": "\n".join(
            one_line(text)
            for key, changes in vote.candidates.items()
            for text in sentences(vote.sealed[key], changes, say)
        ),
        "result": address(f"{sites[0].rstrip('/')}/elections/{vote.key}"),
    }


def one_line(text: str) -> str:
    """Removes line breaks and invisible characters from a text that somebody has typed."""
    return visible(" ".join(text.split()))


def _filled(lines: Sequence[Sequence[str]], content: Mapping[str, str]) -> str:
    """Fills in the placeholders in one pass, so that a name such as `{link}` is not expanded.

    Each line has its texts and its placeholders in turn.
    """
    filled = []
    for line in lines:
        parts = list(line)
        parts[1::2] = [content.get(name, f"{{{name}}}") for name in line[1::2]]
        if all(parts[1::2]):
            filled.append("".join(parts))
    return "\n".join(filled) + "\n"
