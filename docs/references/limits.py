"""The limits that users can run into, with their values from the constants of the code."""

from __future__ import annotations

import pkgutil
import re
from collections.abc import Callable, Mapping
from typing import Final

from docs.references import markdown as md

# The rows of each table, as `subject | limit`. A row can continue on lines that are indented
# further. `{module:CONSTANT unit}` stands for the value of a constant, in one of `_UNITS`.
BALLOT: Final[Mapping[str, str]] = {
    "ballot paper": """
        questions in a vote | {ballot.office.draft.election_file:QUESTIONS_MAX}
        candidates in a question | {ballot.election.validation:CANDIDATES_MAX}, or
            {ballot.election.validation:SECRET_CANDIDATES_MAX} if it is secret
        candidates that one ballot can mark
            | at least {ballot.office.ballot_size:CANDIDATES_THAT_FIT}; the draft warns if a ballot
            would be too large
        a title, a name, the contact details, a credential, an actor, a precinct or an id
            | {ballot.election.validation:NAME_CHARS_MAX} characters
        the wording of a question, or the introduction to a vote
            | {ballot.election.validation:WORDING_CHARS_MAX} characters
        the statement of a candidate, with its link
            | {ballot.election.validation:ABOUT_CHARS_MAX} characters
        all text on the ballot paper | {ballot.office.draft.form:DRAFT_CHARS_MAX} characters
        the highest score in STAR voting | {ballot.election.validation:SCORES_MAX}
    """,
    "members": """
        members in an uploaded list | {ballot.web.office.new_list:MEMBERS_MAX}
        the size of that list | {ballot.web.base.guard:UPLOAD_BYTES_MAX bytes}, or
            {ballot.web.office.new_list:TABLE_BYTES_MAX bytes} to reassign its columns
        the table in that list | {ballot.files.lists.people:COLUMNS_MAX} columns and
            {ballot.files.lists.people:CELLS_MAX} cells
        an email address | {ballot.office.members.member_list:ADDRESS_CHARS_MAX} characters
        one member's share | {ballot.election.messages:SHARE_MAX votes} votes, with up to
            {ballot.files.sheets.decimals:DECIMALS_MAX} decimal places
        members and ballots in a secret vote
            | at least {ballot.election.validation:SECRET_BALLOTS_MIN} of each
        [setting a ballot box aside](paper-ballots.md#fewer-than-5-ballots-in-the-box)
            | {ballot.election.small_box:HANDED_OUT_MAX} paper ballots handed out; voting must stay
            open for at least {ballot.election.small_box:REVOTE_MINUTES_MIN} more minutes
        officers of a vote | {ballot.election.officers:OFFICERS_MAX}
        an officer's reason for a change | {ballot.election.officers:REASON_CHARS_MAX} characters
        the note on how a tie was decided | {ballot.election.counting.ties:HOW_CHARS_MAX} characters
    """,
    "files": """
        a file of ballots | {ballot.files.reading:FILE_BYTES_MAX bytes} unpacked, and
            {ballot.files.reading:LINE_BYTES_MAX bytes} per line;
            {ballot.web.base.guard:UPLOAD_BYTES_MAX bytes} in a browser
        `election.json` or `result.json` in an export
            | {ballot.files.export.folder:JSON_BYTES_MAX bytes}
        distinct ballots in an export from a site | {ballot.web.results.count_job:DIFFERENT_MAX};
            use `ballot export` for more
        a backup that you restore | {ballot.web.base.guard:RESTORE_BYTES_MAX bytes}
        the passphrase of a backup | at least {ballot.office.backup:PASSPHRASE_CHARS_MIN} characters
    """,
    "email": """
        the subject and the text of an email | {ballot.election.officers:SUBJECT_CHARS_MAX} and
            {ballot.election.officers:TEXT_CHARS_MAX} characters
        automatic reminders | {ballot.office.draft.reminders:TIMES_MAX} per vote, up to
            {ballot.office.draft.reminders:HOURS_MAX hours} before it closes
        emails to a member who asks for their link again
            | one every {ballot.office.mail.link_again:AGAIN_MS ms}
        emails about a replaced ballot
            | one every {ballot.office.background:REPLACEMENT_MAIL_INTERVAL_MS ms}
        attempts to send a temporarily rejected email | {ballot.office.mail.smtp:TRIES_MAX}, up to
            {ballot.office.mail.smtp:RETRY_MS_MAX ms} apart
    """,
    "requests": """
        connections to a site | {ballot.web.base.server:CONNECTIONS_MAX}
        event streams of a site, for live pages and `ballot follow`
            | {ballot.web.base.streams:READERS_MAX}
        concurrent requests to the officers' pages | {ballot.web.base.office_process:REQUESTS_MAX},
            and {ballot.web.base.office_process:VISITOR_REQUESTS_MAX} from one IP address
        a request, other than an upload | {ballot.web.base.guard:BODY_BYTES_MAX bytes}, with
            {ballot.web.base.server:HEADER_BYTES_MAX bytes} of headers and a path of
            {ballot.web.base.guard:PATH_BYTES_MAX} bytes
        the time to send a request | {ballot.web.base.server:REQUEST_SECONDS_MAX seconds}, or
            {ballot.web.base.server:BODY_SECONDS_MAX seconds} for an upload that is making progress
        a site's job, such as a count | {ballot.web.base.jobs:SECONDS_MAX seconds}, and
            {ballot.web.base.site_node:JOB_BYTES_MAX bytes} of address space
        the value of a projection that a site publishes
            | {ballot.web.public.api_routes:FIGURE_BYTES_MAX bytes}
        one run of the command that `ballot follow` starts
            | {ballot.follow.shell_command:COMMAND_SECONDS_MAX seconds}
        one command from the Python client | {ballot.election.messages:COMMAND_BYTES_MAX bytes}
    """,
    "cluster": """
        copies of each election | {ballot.cluster.topology:COPIES}, or 1 on a single server
        nodes of `ballot cluster` and `ballot demo` | {ballot.cluster.topology:EMBEDDED_MIN} to
            {ballot.cluster.topology:EMBEDDED_MAX}
        new elections | {ballot.cluster.manager:CREATIONS_PER_SECOND_MAX} per second on each node
        the log of one election | {otp.copies.store:MAP_BYTES_MAX bytes}
        free space needed | {otp.copies.store:FREE_BYTES_MIN bytes} to create an election, and
            {ballot.server.folder:FREE_BYTES_MIN bytes} for the first `ballot serve`
    """,
    "retention": """
        members' names and codes on a site | {ballot.office.database:KEPT_AFTER_END_MS ms} after the
            vote becomes final or void, and at most {ballot.office.database:KEPT_AFTER_CLOSE_MS ms}
            after it closes
        the keys of a secret vote | until the vote is final or void, and at most
            {ballot.web.secret.opener:KEPT_SECONDS seconds} after it closes
        a single server's working key for a secret vote | until the envelopes have been opened
        an officer's session | {ballot.office.sessions:SESSION_MS ms}, or until they sign out
        a moved election's log in the old node's journal
            | {ballot.actors.journal_file:KEEP_SECONDS seconds}
    """,
}
OTP: Final[Mapping[str, str]] = {
    "otp messages": """
        a message within a node | {otp.core.messages:MESSAGE_BYTES_MAX bytes}, unless you set
            `message_max`
        a message to another node
            | {otp.core.network.transport:FRAME_BYTES_MAX bytes}, including its header
        messages queued for one receiver | {otp.mailroom.endpoint:QUEUE_BYTES_MAX bytes}, plus
            {otp.core.large:LARGE_QUEUE_BYTES_MAX bytes} of long messages
        results of `otp.share` that one message passes without a copy
            | {otp.core.large:SHARED_FILES_MAX}
        numpy arrays in a cast to a key on another node, or that `otp call` prints for a local actor
            | {otp.values.round_trip:SPARE_ARRAY_BYTES_MAX bytes} per argument or result
        the headers that hooks add to a call | {otp.worker.hooks.headers:HEADERS_BYTES_MAX bytes}
        the window | {otp.core.protocol.receipts:WINDOW bytes}; a long cast counts only in part
        the casts of all senders to one receiver
            | {otp.core.protocol.receipts:PACED_BYTES_MAX bytes}; further ones are dropped
        the mailbox of a process | {otp.worker.mailbox:MAILBOX_BYTES_MAX bytes}, plus
            {otp.core.large:LARGE_QUEUE_BYTES_MAX bytes} of long messages
        calls waiting for a reply from one server | {otp.mailroom.endpoint:CALLS_MAX}
        messages waiting for another node to connect
            | {otp.mailroom.network.peers:BACKLOG_BYTES_MAX bytes}
        lanes of one process | {otp.worker.lanes:LANES_MAX}, each with up to
            {otp.worker.lanes:LANE_BYTES_MAX bytes} of unsent messages
        lanes of direct handles to one actor | {otp.worker.lanes:DIRECT_LANES_MAX}; further callers
            use the mailroom
        the `args` of a child, with the variables of its script
            | {otp.core.network.transport:FRAME_BYTES_MAX bytes}
        postponed messages of a state machine | {otp.worker.state_machine:POSTPONED_MAX}
        handlers of an event manager | {otp.worker.event_manager:HANDLERS_MAX}
        a key of `per_key`, together with its path | {otp.worker.handles:VIA_BYTES_MAX} bytes
        registry keys of one process | {otp.node.registry:KEYS_MAX}
        connections from clients and other nodes | {otp.mailroom.network.listener:CLIENTS_MAX}
        other nodes that a node can send to | {otp.mailroom.network.other_nodes:PEERS_MAX}
        the wait of a cast for a singleton that runs nowhere
            | {otp.mailroom.singletons:CAST_WAIT_SECONDS_MAX seconds}
        a record in etcd | 1.5 MiB, if etcd has [the memory](several-machines.md#form-a-cluster)
    """,
    "otp durable": """
        shards of a durable child | {otp.spec.rules:SHARDS_MAX}
        a key or a request id | {otp.worker.handles:KEY_BYTES_MAX} bytes
        the state of one key, the arguments of a call, or its result
            | {otp.durable.rows:VALUE_BYTES_MAX bytes} each
        calls waiting for one shard | {otp.durable.call_queue:WAITING_MAX}, or
            {otp.durable.call_queue:WAITING_BYTES_MAX bytes}
        deferred calls (`later`) made by one method | {otp.durable.runner:LATER_CALLS_MAX}, or
            {otp.durable.rows:VALUE_BYTES_MAX bytes}
        timers of one key | {otp.durable.state.commands:TIMERS_MAX}
        deferred calls in one shard | {otp.durable.state.commands:LATERS_MAX}
        failed calls that one shard keeps | {otp.durable.state.failed_calls:FAILED_MAX}, or
            {otp.durable.state.failed_calls:FAILED_BYTES_MAX bytes}
        an unpacked backup | {otp.durable.backup.archive:UNPACKED_BYTES_MAX bytes}
    """,
    "otp deploys": """
        the state that a worker [hands over](updates.md#hand-over-state) |
            {otp.core.protocol.frames:STATE_BYTES_MAX bytes}
        files in the [saved folders](how-it-works.md#saved-sources) of a release
            | {otp.releases.scan:ENTRIES_MAX}, with up to {otp.releases.scan:SOURCES_MAX} Python
            files of {otp.releases.scan:SOURCE_BYTES_MAX bytes} in all
        the time to save a release | {otp.updates.code_change:LOAD_SECONDS_MAX seconds}
        the time to import a release
            | {otp.supervisor.releases.fork_servers:IMPORT_SECONDS_MAX seconds}, plus each longer
            `start_timeout` or `ready` timeout
        a deploy's wait for a start or stop that has no time limit
            | {otp.updates.policy:WAIT_SECONDS_MAX seconds}
        the search of `otp status` for undeployed changes
            | {otp.client.control.running_code:COMPARE_SECONDS_MAX seconds}, or
            {otp.client.control.running_code:STRICT_SECONDS_MAX seconds} with `--strict`
        the part of a `.env` that a deploy compares | {otp.releases.inputs:READ_BYTES_MAX bytes}
    """,
    "otp trees": """
        a YAML file | {otp.spec.yaml_nodes:FILE_BYTES_MAX bytes}
        included files | {otp.spec.loader:INCLUDES_MAX}, nested up to
            {otp.spec.loader:INCLUDE_DEPTH_MAX} deep
        levels of supervisors | {otp.spec.rules:LEVELS_MAX}
        `replicas` of a child | {otp.spec.rules:REPLICAS_MAX}
        an id or a name | {otp.core.text:ID_CHARS_MAX} characters
        an `env_file` | {otp.spec.environment:ENV_FILE_BYTES_MAX bytes}
        the absolute path of a Unix `socket` | {otp.spec.socket_address:PATH_BYTES_MAX} bytes
        the start of a tree by `otp.start` or `otp run -d`
            | {otp.client.starting.start_limit:START_SECONDS_MAX seconds}, plus each longer
            `start_timeout` or `ready` timeout
        one run of `on_give_up` | {otp.node.monitoring.alarm:SECONDS_MAX seconds}
        a line of output | {otp.telemetry.logger:LINE_BYTES_MAX bytes}, or
            {otp.telemetry.log_daemons:SYSLOG_LINE_BYTES_MAX} bytes for syslog; longer lines are
            split
        log lines that wait for a stalled disk | {otp.telemetry.log_writer:BUFFER_BYTES bytes}
        the time that `EXTEND_TIMEOUT_USEC` adds to a `ready` timeout
            | {otp.supervisor.probes:EXTENDED_SECONDS_MAX seconds}
        reports that a node keeps for `otp events` | {otp.node.control:REPORTS_MAX}
        metrics of one process | {otp.worker.gen_server:METRICS_MAX}
    """,
}

_VALUE: Final = re.compile(r"\{([\w.]+:\w+) ?(\w*)\}")
_SIZES: Final = {"GiB": 1 << 30, "MiB": 1 << 20, "MB": 10**6, "KiB": 1 << 10, "kB": 1000, "B": 1}
_TIMES: Final = {"day": 86_400, "hour": 3600, "minute": 60, "second": 1}


def _size(value: float) -> str:
    unit = next(unit for unit, size in _SIZES.items() if value % size == 0)
    return f"{value // _SIZES[unit]:,.0f} {unit}"


def _time(seconds: float) -> str:
    unit = next((unit for unit, size in _TIMES.items() if seconds % size == 0), "second")
    number = seconds / _TIMES[unit]
    return f"{number:g} {unit}{'' if number == 1 else 's'}"


_UNITS: Final[Mapping[str, Callable[[float], str]]] = {
    "": lambda value: f"{value:,}",
    "bytes": _size,
    "seconds": _time,
    "ms": lambda value: _time(value / 1000),
    "hours": lambda value: _time(value * 3600),
    "votes": lambda value: f"{value // pkgutil.resolve_name('ballot.election.messages:VOTE'):,}",
}


def regions(limits: Mapping[str, str]) -> dict[str, str]:
    """Returns a table for each region."""
    tables = {}
    for region, text in limits.items():
        lines = re.sub(r"\n {12}", " ", text).strip().splitlines()
        rows = [_VALUE.sub(_value, line.strip()).split(" | ") for line in lines]
        headings = ("data", "kept for") if region == "retention" else ("subject", "limit")
        tables[region] = md.table(headings, rows).replace("every 1 ", "every ")
    return tables


def _value(found: re.Match[str]) -> str:
    try:
        return _UNITS[found[2]](pkgutil.resolve_name(found[1]))
    except (ImportError, AttributeError) as error:
        raise md.Incomplete(f"{__name__} needs the constant {found[1]}: {error}") from error
