"""Generates a site's keys for secret votes, and opens the envelopes after the close.

The log alone determines the next step. So a site that is killed goes on where it
was, and nothing depends on a message that can be lost. See `ballot.election.opening` for the rules.

Projections only say when there is something to do. What the site sends follows from the audit of
its own copy.
"""

from __future__ import annotations

import asyncio
import hashlib
import sys
import time
import traceback
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.ec import (
    SECP256R1,
    EllipticCurvePrivateKey,
    EllipticCurvePublicKey,
)

from ballot.client import RETRYABLE, CommandTimeout, Elections
from ballot.cluster.versions import ask_site
from ballot.election import messages as m
from ballot.election.envelopes import SUITE, parts_of
from ballot.election.opening import (
    STEPS,
    agreed,
    only_holder,
    present_step,
    signed_text,
    waits_for_key,
)
from ballot.election.state import Opening, StepState
from ballot.i18n.language import say
from ballot.installation import CallAddress, current_installation
from ballot.office.communities import CANNOT_CHECK, other_key
from ballot.previous_release import ALL_NEW
from ballot.report.opening_status import KEY_IS_LOCKED, KEY_IS_LOST
from ballot.timeouts import scaled
from ballot.web.audit.audited_log import Audited
from ballot.web.audit.log_jobs import LogIsBroken, audited, broken_text, run_nearest
from ballot.web.audit.own_clock import RECHECK_SECONDS, seconds_early
from ballot.web.audit.signatures import Signer
from ballot.web.base.cluster_reader import ClusterReader, KnownElection, is_own, opening_of
from ballot.web.base.jobs import CountError
from ballot.web.secret.key_file import (
    DEFINITION,
    KeyFile,
    KeyFileError,
    encoded,
    has_all_keys,
    is_key_named,
    load_key,
    new_key,
    public_part,
)
from ballot.web.secret.open_job import CLOSED_EARLY, Opened, open_envelopes
from ballot.web.secret.server_keys import KeyState, ServerKeys

POLL_SECONDS = 0.5
"""The pause between two polls of all secret elections."""
KEYS_SECONDS = 10.0
"""How often a site asks the others for their public keys, while an election needs them."""
SEND_SECONDS_MAX = scaled(10.0)
PARTNER_SECONDS = scaled(5.0)
"""After this time, the second community of a pair records the list, if the first one has not."""
AGAIN_SECONDS = 5.0
"""The pause before a site reads a whole log again for the same purpose."""
AT_ONCE_MAX = 2
"""Logs that are read at the same time, each in a process: a vote can have 50 questions."""
KEPT_SECONDS = 90 * 86_400
"""Keys are deleted so long after the close, also if nobody has declared the result final, or
after a failed audit."""


class MessageError(Exception):
    """The site cannot go on with what others have sent; the message says why."""


class Opener:
    """Makes keys and opens envelopes for one community.

    It also knows which elections accept no ballots at this site.
    """

    def __init__(
        self, reader: ClusterReader, signer: Signer, file: KeyFile, sites: Mapping[str, str]
    ) -> None:
        """`sites` are the addresses of the sites of all communities, by name."""
        self._reader, self._signer, self._file = reader, signer, file
        self._name = reader.community
        self._own = ServerKeys(file.file.parent, self._name, reader.installation, notes=file)
        self._usable = set[str]()
        """The keys that were found since the last poll, so that no ballot page waits for a file."""
        calls = {} if reader.installation.alone else reader.installation.calls(sites)
        self._sites = {name: url for name, url in calls.items() if name != self._name}
        self._keys = {self._name: signer.community.public_key or ""}
        """The public keys that the sites have shown last, without those that did not answer."""
        self._keys_at = float("-inf")
        self._lists: dict[tuple[str, m.Step, int], Opened] = {}
        """What was in the envelopes, by election, step, and the time at which the step began. After
        a recovery, the log can have other envelopes, and the step begins again."""
        self._tried_at: dict[tuple[str, m.Step, int], float] = {}
        self._agreed_at: dict[tuple[str, m.Step, int], float] = {}
        self._audits: dict[str, tuple[Opening | None, float, Audited | None]] = {}
        """The last audit of each election: for which projection, when, and what it has returned."""
        self._checked: dict[str, m.Definition] = {}
        """The definitions that fit to the key file, so that no ballot page waits for the file."""
        self._places = asyncio.Semaphore(AT_ONCE_MAX)
        self._said: dict[str, str] = {}

    async def step(self, now: int) -> float:
        """Polls all secret elections, and does what comes next for each."""
        secret = [each for each in self._reader.elections() if each.sealed.holders]
        known = [each for each in secret if not each.closed]
        self._usable.clear()
        try:
            for each in secret:
                self._note_lock(each)
            if known and self._reader.folders:
                if any(map(self._is_unchecked, known)):
                    await self._ask_for_keys()
                sites = self._sites.values()
                async with Elections(self._reader.folders, sites=sites) as elections:
                    await asyncio.gather(*(self._poll(elections, each) for each in known))
            await asyncio.gather(*(self._clean_up(key, now) for key in self._own.elections()))
        except KeyFileError as error:
            self._say("", str(error))
        return POLL_SECONDS

    @property
    def has_all_keys(self) -> bool:
        """Whether other communities keep their keys in the same folder, as in `ballot cluster`."""
        return has_all_keys(self._file.file.parent)

    def has_lost_key(self, known: KnownElection) -> bool:
        """Returns whether this site alone had the key of a vote, and no officer can restore it.

        The exchange of keys must be complete. A file that cannot be read proves no loss.
        """
        try:
            return self._lacks_key(known)
        except KeyFileError:  # `refusal` then keeps ballots out
            return False

    def _lacks_key(self, known: KnownElection) -> bool:
        return only_holder(known.sealed) == self._name and self._key_state(known.key) == "missing"

    def _key_state(self, key: str) -> KeyState:
        state = "usable" if key in self._usable else self._own.state(key)
        if state == "usable":
            self._usable.add(key)
        return state

    def _note_lock(self, known: KnownElection) -> None:
        """Tells the pages, and once the log, whether a vote waits for an officer's link."""
        is_locked = False
        if not known.closed and only_holder(known.sealed) == self._name:
            with suppress(KeyFileError):  # `refusal` then keeps ballots out
                is_locked = self._key_state(known.key) == "locked"
                if is_locked:
                    self._own.need_again(known.key)
        if is_locked:
            self._say(known.key, KEY_IS_LOCKED)
        known.is_locked = is_locked

    def refusal(self, known: KnownElection) -> str:
        """Returns why a question takes no ballots here, or nothing. It reads no log.

        The caller must check the signatures under the keys with `keys_of`. One of them is that of
        this community, which has audited the log and checked the holders before it signed.
        """
        if known.broken is not None:
            return broken_text(known.broken)
        problem = self._doubt(known)
        if only_holder(known.sealed) == self._name:  # nobody else could open the envelopes
            lost = say(KEY_IS_LOST) if self._lacks_key(known) else ""
            return lost or problem or other_key(known.sealed, self._keys)
        is_checked = self._checked.get(known.key) is known.sealed or self._has_all_public_keys
        return problem or ("" if is_checked else say(CANNOT_CHECK))

    def seconds_to_wait(self, key: str, opening: Opening | None, due: int) -> float:
        """Returns how long it is too early to go on without a community. Raises KeyFileError."""
        return 0.0 if opening is None else self._file.seconds_to_wait(key, opening, due)

    def _doubt(self, known: KnownElection) -> str:
        """Returns why the site takes no part in a vote. Once it has, it needs no other site."""
        if self._checked.get(known.key) is known.sealed:
            return ""
        if self._file.definition_differs(known.key, known.sealed):
            return say("This site created its key for a different vote with the same address.")
        if self._file.get(known.key, DEFINITION) is None:
            if self._file.get(known.key, "key") is None:
                return self.problem(known.sealed)
            own = {self._name: self._keys[self._name]}  # an older key file: the rest was checked
            if problem := self.problem(known.sealed, own):
                return problem
        self._checked[known.key] = known.sealed
        return ""

    def problem(self, definition: m.Definition, keys: Mapping[str, str] | None = None) -> str:
        """Returns why the holders of a vote are not the communities that this site knows.

        Else, who seals a vote could name holders whose keys are all its own. Only a single server
        accepts one holder: a site of a cluster may just not know the others.
        """
        names = {holder.name for holder in definition.holders or ()}
        is_alone = self._reader.installation.alone
        if names != {self._name, *self._sites} or (len(names) == 1) != is_alone:
            return say(
                "The communities listed for this vote are not the ones that this site knows."
            )
        return other_key(definition, keys or self._keys)

    # ------------------------------------------------------------ the keys of the communities

    def _is_unchecked(self, known: KnownElection) -> bool:
        """Returns whether the site needs the keys of the others for an election."""
        if known.stats.status == "open":  # only if it has lost its file
            return bool(self._doubt(known)) or self._checked.get(known.key) is not known.sealed
        return known.stats.status == "sealed" and self._file.get(known.key, DEFINITION) is None

    @property
    def _has_all_public_keys(self) -> bool:
        return {*self._sites} <= {*self._keys}

    async def _ask_for_keys(self) -> None:
        if time.monotonic() - self._keys_at < KEYS_SECONDS and self._has_all_public_keys:
            return
        self._keys_at = time.monotonic()
        await asyncio.gather(*(self._ask_for_key(*each) for each in self._sites.items()))

    async def _ask_for_key(self, name: str, url: CallAddress) -> None:
        _, site = await ask_site(url)
        if site is None or site.name != name:
            self._keys.pop(name, None)
            return
        self._keys[name] = site.public_key or ""

    # ------------------------------------------------------------ one election

    async def _poll(self, elections: Elections, known: KnownElection) -> None:
        """Does what comes next for an election. The next look repeats what has failed."""
        key, status = known.key, known.stats.status
        try:
            if self._reader.installation.alone:
                self._note_definition(known)
            if status not in ("sealed", "opening"):
                return
            if problem := self._doubt(known):
                raise MessageError(problem)
            if (shown := await opening_of(self._reader, known, only_own=True)) is None:
                return
            name: m.Step = "outer" if self._name in shown.pair("outer") else "inner"
            is_alone = bool(only_holder(known.sealed))
            if status == "opening":
                turn = present_step(shown) if is_alone else None
                await self._open(elections, known, shown, turn or name)
            elif is_alone:
                await self._make_key_alone(elections, known, shown)
            elif self._is_next(known, shown, name):
                await self._exchange_key(elections, known, shown, name)
        except LogIsBroken:
            pass  # `run_nearest` has said it
        except (*RETRYABLE, CommandTimeout, MessageError) as error:
            self._say(key, str(error) or type(error).__name__)
        except CountError as error:
            self._say(key, error.detail)
        except KeyFileError as error:
            self._say("", str(error))
        except Exception:  # an error in one election must not stop the others
            self._say(key, traceback.format_exc())

    def _note_definition(self, known: KnownElection) -> None:
        """Repeats a note that no backup has. Without it, a grown server would disown the vote."""
        if self._checked.get(known.key) is not known.sealed and not self._doubt(known):
            self._file.first(known.key, DEFINITION, partial(m.definition_hash, known.sealed))

    async def _audited(self, known: KnownElection, shown: Opening | None) -> Audited | None:
        """Returns the state after an audit, which stands for a moment while the same is `shown`.

        Raises CountError, and returns None if it has done that a moment ago.
        """
        before, at, state = self._audits.get(known.key, (None, float("-inf"), None))
        if before != shown or time.monotonic() - at >= AGAIN_SECONDS:
            state = None
            try:
                async with self._places:
                    state = await audited(self._reader, known)
            finally:
                self._audits[known.key] = shown, time.monotonic(), state
        return state

    def _known_due(self, key: str, shown: Opening) -> int:
        """Returns when the close was due according to a recent audit, or 0."""
        before, at, state = self._audits.get(key, (None, float("-inf"), None))
        is_recent = before == shown and time.monotonic() - at < RECHECK_SECONDS
        return state.due if state and is_recent else 0

    def _is_next(self, known: KnownElection, opening: Opening, name: m.Step) -> bool:
        """Returns whether the exchange of keys waits for this community, and it can take part."""
        if self._is_unchecked(known) and not self._has_all_public_keys:
            return False
        step = opening.step(name)
        if step.confirmed:
            return False
        if self._name == opening.pair(name)[0]:
            return bool(step.letter) and not step.public
        return bool(step.public) or step.letter != public_part(self._letter(known))

    def _letter(self, known: KnownElection) -> EllipticCurvePrivateKey:
        return load_key(self._file.first(known.key, "letter", new_key))

    async def _sealed_opening(self, known: KnownElection, shown: Opening) -> Opening | None:
        """Returns the audited state of a vote that waits for keys, None if it is not known now.

        Raises MessageError if this site takes no part in the vote.
        """
        state = await self._audited(known, shown)
        if state is None or state.status != "sealed":
            return None
        if state.definition != known.sealed:
            raise MessageError("the definition in the log differs from the one that the site read")
        if problem := self._doubt(known):  # both can have changed during the audit
            raise MessageError(problem)
        return state.opening

    async def _make_key_alone(
        self, elections: Elections, known: KnownElection, shown: Opening
    ) -> None:
        """Sends the messages of both partners for both steps. The log gets no private key.

        Both envelopes have the same key: a second one in the same file would protect nothing.
        """
        key = known.key
        if is_key_named(shown):
            self._require_key(key)
        opening = await self._sealed_opening(known, shown) if waits_for_key(shown) else None
        if opening is None:
            return
        if is_named := is_key_named(opening):  # the projection can be late
            self._require_key(key)
        public = public_part(load_key(self._own.make(key, is_named=is_named)))
        self._file.first(key, ALL_NEW, bytes)
        self._file.first(key, DEFINITION, partial(m.definition_hash, known.sealed))
        send = partial(self._send, elections, known)
        for name in STEPS:
            step = opening.step(name)
            if not step.letter:
                await send(m.AskForKey, m.KeyAsked.kind, name, letter=public)
            if not step.public:
                await send(m.MakeKey, m.KeyMade.kind, name, public=public, private=b"")
            if not step.confirmed:
                await send(m.ConfirmKey, m.KeyConfirmed.kind, name, public=public)

    def _require_key(self, key: str) -> None:
        """Raises MessageError unless the key is usable. One that the log names is never remade."""
        if (state := self._own.state(key)) != "usable":
            raise MessageError(KEY_IS_LOCKED if state == "locked" else KEY_IS_LOST)

    async def _exchange_key(
        self, elections: Elections, known: KnownElection, shown: Opening, name: m.Step
    ) -> None:
        """Asks for the key of the own envelopes, makes it, or confirms it."""
        if (opening := await self._sealed_opening(known, shown)) is None:
            return
        key, step, (first, second) = known.key, opening.step(name), opening.pair(name)
        if self._name not in (first, second) or not self._is_next(known, opening, name):
            return
        if self._is_unchecked(known):
            self._file.first(key, ALL_NEW, bytes)
        self._file.first(key, DEFINITION, partial(m.definition_hash, known.sealed))
        send = partial(self._send, elections, known)
        if self._name == first:
            private = load_key(self._file.first(key, "key", new_key))
            answer = partial(_sealed, private, key, name, step)
            try:
                sealed = self._file.first(key, f"answer {step.letter.hex()}", answer)
            except ValueError:
                raise MessageError(f"{second} has sent a key that cannot be used") from None
            await send(m.MakeKey, m.KeyMade.kind, name, public=public_part(private), private=sealed)
        elif step.letter != public_part(letter := self._letter(known)):
            await send(m.AskForKey, m.KeyAsked.kind, name, letter=public_part(letter))
        else:
            try:
                content = SUITE.decrypt(step.private, letter, info=_about_letter(key, name, step))
                private = load_key(self._file.first(key, "key", lambda: content))
            except InvalidTag, ValueError:
                raise MessageError(f"{first} has sent a key that cannot be used") from None
            if public_part(private) != step.public:
                raise MessageError(f"{first} has sent a key that does not match its public key")
            await send(m.ConfirmKey, m.KeyConfirmed.kind, name, public=step.public)

    async def _open(
        self, elections: Elections, known: KnownElection, shown: Opening, name: m.Step
    ) -> None:
        """Opens the own envelopes, reports what is inside, and records the list."""
        key, step = known.key, shown.step(name)
        self._file.note_steps(key, shown)
        if present_step(shown) != name or self._name in shown.skipped:
            return
        due = self._known_due(key, shown)
        if seconds_early(shown.outer.since) and not seconds_early(due):
            state = await self._audited(known, shown)
            due = state.due if state else 0
        if seconds_early(due):  # the job refuses, too, but each try would cost a process
            raise MessageError(CLOSED_EARLY)
        if self.seconds_to_wait(key, shown, due) > 0:
            raise MessageError(
                "the officers have chosen to continue without a community; this site will do so "
                "once it has waited a day by its own clock"
            )
        this = key, name, step.since
        if this not in self._lists:  # also after a restart
            if only_holder(known.sealed):
                self._require_key(key)
            if (keys := self._own.file_with(key)) is None:
                raise CountError("this site has no key for the envelopes")
            if time.monotonic() - self._tried_at.get(this, float("-inf")) < AGAIN_SECONDS:
                return
            async with self._places:
                self._tried_at[this] = time.monotonic()
                files = self._file.file, keys.file
                self._lists[this] = await run_nearest(
                    self._reader, known, open_envelopes, name, *files, only_own=True
                )
        found = self._lists[this]
        if self._name not in step.reports:
            await self._report(elections, known, name, found.report)
        elif agreed(shown, name) == found.report.findings:
            first = next(each for each in shown.pair(name) if each not in shown.skipped)
            since = self._agreed_at.setdefault(this, time.monotonic())
            if self._name == first or time.monotonic() - since >= PARTNER_SECONDS:
                await self._record(elections, known, shown, name, found)

    async def _report(
        self, elections: Elections, known: KnownElection, name: m.Step, report: m.Report
    ) -> None:
        """Sends a report, which names its ballots."""
        if known.broken is not None:
            await audited(self._reader, known)  # raises: the list is older than this finding
        await self._send(
            elections, known, m.ReportOpening, m.OpeningReported.kind, name, report=report
        )

    async def _record(
        self,
        elections: Elections,
        known: KnownElection,
        shown: Opening,
        name: m.Step,
        found: Opened,
    ) -> None:
        """Sends the list. The writer could have made up that the partner agrees, or is left out."""
        state = await self._audited(known, shown)
        if state is None or (opening := state.opening) is None:
            return
        self._file.note_steps(known.key, opening)
        is_early = self.seconds_to_wait(known.key, opening, state.due) > 0
        if is_early or agreed(opening, name) != found.report.findings:
            return
        for number, contents in enumerate(parts_of(found.contents)):
            if number >= opening.step(name).parts:
                id = _id("record", name, number)
                record = m.RecordOpening(
                    command_id=id, key=known.key, actor=self._name, step=name, contents=contents
                )
                await self._command(elections, record)

    async def _send(
        self,
        elections: Elections,
        known: KnownElection,
        command: Callable[..., m.OfCommunity],
        kind: str,
        step: m.Step,
        **fields: object,
    ) -> m.Refused | None:
        """Signs a message, and sends it. Equal messages have equal ids, also after a restart."""
        text = signed_text(known.key, kind, step, *fields.values())
        signature, id = self._signer.sign_text(text), _id(text)
        common = {"command_id": id, "key": known.key, "actor": self._name}
        made = command(**common, step=step, **fields, signature=signature)
        return await self._command(elections, made)

    async def _command(self, elections: Elections, command: m.OfCommunity) -> m.Refused | None:
        answer = await elections.command(command, timeout=SEND_SECONDS_MAX)
        if not isinstance(answer, m.Refused):
            return None
        self._say(command.key, answer.text)  # perhaps the site has read an old state
        return answer

    # ------------------------------------------------------------ the end

    async def _clean_up(self, key: str, now: int) -> None:
        try:
            await self._forget(key, now)
        except KeyFileError as error:
            self._say("", str(error))
        except Exception:  # it would end the loop that opens the envelopes of all elections
            self._say(key, traceback.format_exc())

    async def _forget(self, key: str, now: int) -> None:
        """Deletes the keys of an election that does not need them any more."""
        known = self._reader.known(key)
        if known is None or known.definition is None:
            return
        closed_at = known.stats.closed_at
        is_early = seconds_early(min(closed_at, known.stats.closes))
        has_ended = (closed_at and not is_early) or known.broken is not None
        # By the own clock: the writer could record any time, and deleted keys never come back.
        is_old = has_ended and self._file.first_time(key, "ended") < now / 1000 - KEPT_SECONDS
        if is_old or await self._is_over(known):
            if self._own.forget(key):
                self._audits.pop(key, None)
                self._checked.pop(key, None)
                if notes := self._own.notes_on_others():
                    self._say(key, "\n".join(notes))
        elif await self._is_opened_for_good(known):
            self._own.delete_working_key(key)
        if known.closed or is_old:
            for this in [each for each in self._lists if each[0] == key]:
                del self._lists[this]

    async def _is_opened_for_good(self, known: KnownElection) -> bool:
        """Returns whether a single server has a working key that it will not need again.

        The journal must have the opened list: a recovery can lose the last second of a log.
        """
        if not self._reader.installation.alone or not known.has_result or known.broken is not None:
            return False
        has_key = self._own.file_with(known.key) is not None
        return has_key and await self._reader.is_in_journal(known)

    async def _is_over(self, known: KnownElection) -> bool:
        """Returns whether the own copy says that a vote is void, or final after a passed audit."""
        status = known.stats.status
        if status == "certified":
            with suppress(CountError):
                state = await self._audited(known, None)
                if state is not None and state.status == status:
                    # While it waits, it needs the times in the file.
                    return not self.seconds_to_wait(known.key, state.opening, state.due)
        return status == "voided" and is_own(known.node, self._name)

    def _say(self, key: str, text: str) -> None:
        """Prints a problem once."""
        if self._said.get(key) != text:
            self._said[key] = text
            print(f"envelopes: {key or self._name}: {text}", file=sys.stderr, flush=True)


def is_one_computer(opener: Opener | None) -> bool:
    """Returns whether the keys of all holders of a new secret vote are on this computer."""
    return current_installation().one_computer or (opener is not None and opener.has_all_keys)


def _id(*fields: object) -> bytes:
    return hashlib.sha256(msgspec.msgpack.encode(fields)).digest()[: m.COMMAND_ID_BYTES]


def _about_letter(key: str, name: m.Step, step: StepState) -> bytes:
    return signed_text(key, "letter", name, step.letter)


def _sealed(private: EllipticCurvePrivateKey, key: str, name: m.Step, step: StepState) -> bytes:
    """Returns a private key, encrypted for the community that has asked for it."""
    letter = EllipticCurvePublicKey.from_encoded_point(SECP256R1(), step.letter)
    return SUITE.encrypt(encoded(private), letter, info=_about_letter(key, name, step))
