"""Converts supervisord.conf to a tree.

Values are read as `supervisor.options.ServerOptions` does.
"""

from __future__ import annotations

import configparser
import getopt
import platform
import re
import shlex
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

import msgspec

from otp.cli.importers.blocks import (
    OPEN_STDIN,
    RESTARTS,
    TRUE,
    WATCH,
    Block,
    CommandLine,
    Ids,
    Imported,
    at_once,
    backoff,
    fixed_text,
    log_file,
    signal_name,
    with_stdin,
    with_variables,
)

PROCESSES_MAX = 1_000
"""Limit for `numprocs`."""
PRIORITY, STOP_SECONDS = 999, 10
"""Defaults of supervisord."""
RESTART = {"true": "permanent", "false": "never", "unexpected": "transient"}
_LOG_BYTES, _LOG_BACKUPS = "50MB", 10
"""Defaults of supervisord for log files. otp also counts the current file."""
_NO_LOG_FILE = re.compile(r"|none|off|auto|syslog|/dev/.*|/proc/.*", re.I)
_NO_WARNING = {"killasgroup", "numprocs_start", "redirect_stderr"} | {
    f"{stream}_{key}"
    for stream in ("stdout", "stderr")
    for key in ("logfile", "logfile_maxbytes", "logfile_backups", "capture_maxbytes")
}
"""Handled elsewhere, or always so: otp kills remaining descendants, and logs both streams."""
_CONVERTED = {
    *("command", "process_name", "numprocs", "directory", "umask", "user", "environment"),
    *("priority", "autostart", "autorestart", "exitcodes", "stopsignal", "stopwaitsecs"),
    *("startsecs", "startretries", "stopasgroup"),
}
MINFDS, MINPROCS = 1024, 200
"""Defaults of supervisord, which raises limits below them. Most systems have higher ones, so only
more open files become a limit of each child."""
_MEMMON = ("hcp:g:a:s:m:n:", ["help", "cumulative", "program=", "group=", "any="])
"""Options of memmon from superlance, for getopt."""
_SERVERS = ("unix_http_server", "supervisorctl")
_SECTIONS = ("supervisord", "include")
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_VARIABLE = re.compile(r"%\(ENV_([A-Za-z_][A-Za-z0-9_]*)\)s")
_QUOTED = re.compile(r"""\\[^\0]|'[^']*'|"(?:\\.|[^\\"])*\"""", re.DOTALL)
"""The parts of a command that `shlex` does not split."""
_ENDS_SUPERVISORD = re.compile(
    r"""\bsupervisorctl\b.*\bshutdown\b
      | \b(p?kill|killall)\b[^;&|]*(supervisord|PPID|getppid|\s1\s*($|[;&|)'"]))""",
    re.VERBOSE | re.DOTALL,
)
"""How a command stops supervisord without its `pidfile`. In a container, it has the pid 1."""
_ESSENTIAL = "to stop the node when a program exits, give it `essential: true` and `restart: never`"
NOTE = "Imported from supervisord.conf. `otp logs` shows the children's output."


class Source(NamedTuple):
    """The text of a file, and its folder, which is `%(here)s`."""

    text: str
    folder: str


def read_ini(parser: configparser.RawConfigParser, text: str) -> None:
    """Adds the sections of a file. Raises ValueError with the line of a syntax error."""
    try:
        parser.read_string(text, source="the file")
    except configparser.ParsingError as error:
        # Without the text: an included file may be one that others must not read.
        line = getattr(error, "lineno", 0) or error.errors[0][0]
        raise ValueError(f"line {line} is neither a [section] nor `key = value`") from None


def parse(sources: Iterable[Source]) -> configparser.RawConfigParser:
    """Parses several files into one configuration. Raises ValueError."""
    parser = configparser.RawConfigParser(inline_comment_prefixes=(";", "#"), strict=False)
    for text, folder in sources:
        read_ini(parser, text)
        for section in parser.sections():
            for key, value in parser.items(section):
                parser.set(section, key, (value or "").replace("%(here)s", folder))
    return parser


def included(parser: configparser.RawConfigParser, environ: Mapping[str, str]) -> list[str]:
    """The file patterns of [include]. Raises ValueError for a variable that is not set."""
    variables = {f"ENV_{name}": value for name, value in environ.items()}
    text = parser.get("include", "files", fallback="")
    try:
        return (text % {"host_node_name": platform.node(), **variables}).split()
    except KeyError as error:
        name = str(error.args[0])
        if not name.startswith("ENV_"):
            raise ValueError(f"[include] files: %({name})s is unknown") from None
        name = name.removeprefix("ENV_")
        text = f"[include] files: the variable {name} is not set: run {name}=... otp import"
        raise ValueError(text) from None
    except (ValueError, TypeError) as error:
        raise ValueError(f"[include] files: {error}: write %% for a percent sign") from None


def from_supervisord(
    parser: configparser.RawConfigParser, environ: Mapping[str, str] | None = None
) -> Imported:
    """Converts each program to a child; `numprocs` and groups become supervisors.

    `environ` has the variables of the shell, for settings such as `numprocs=%(ENV_COUNT)s`. Raises
    ValueError if there is no program.
    """
    return _SupervisordImport(parser, environ or {}).convert()


def _programs(group: Mapping[str, str]) -> list[str]:
    """The programs of a [group:x] section."""
    return [name.strip() for name in group.get("programs", "").split(",") if name.strip()]


def _instead_of_listener(listener: Mapping[str, str]) -> str:
    """Says what replaces an [eventlistener:x] section."""
    events = re.findall(r"\w+", listener.get("events", "").upper())
    ticks = [event for event in events if event.startswith("TICK")]
    advice = [f"instead of {', '.join(ticks)}, give a child a `schedule`"] if ticks else []
    if not ticks or ticks != events:
        which = "the other" if ticks else "these"
        advice.append(f"a child that runs `otp events -f --json` can receive {which} events")
    # The listener is often a script, so its command need not show that it stops supervisord.
    if any(event.startswith(("PROCESS_STATE", "EVENT")) for event in events):
        advice.append(_ESSENTIAL)
    return "; ".join(advice)


def _separate_dollars(part: re.Match[str]) -> str:
    """Puts two quotes between a `$` and a variable, since `$${` would be an escape in the tree."""
    quote = part[0][:1]
    return part[0].replace("$\0", f"${quote}{quote}\0") or "''"


class _Expansions(dict[str, Any]):
    """Expands `%(ENV_X)s` to `${X}`, unless `environment=` sets X.

    A zero byte stands for the `$` until `with_variables` has escaped other text.
    """

    def __missing__(self, key: str) -> str:
        if key.startswith("ENV_"):
            return f"\0{{{key.removeprefix('ENV_')}}}"
        raise KeyError(key)


class _Ordered(NamedTuple):
    """A converted section and its place in the start order: by priority, then by name."""

    priority: int
    name: str
    block: Block


class _SupervisordImport:
    """Converts all sections of one configuration."""

    def __init__(self, parser: configparser.RawConfigParser, environ: Mapping[str, str]) -> None:
        self._parser, self._environ = parser, environ
        self._root = Block({"id": "supervisord", **RESTARTS}, [NOTE], [])
        self._imported = Imported(self._root)
        self._ids = Ids()
        self._blocks: dict[str, Block] = {}  # by section, for comments
        self._memory_max: dict[str, str] = {}  # by process name; "" is for all others
        self._groups = {
            program: section.partition(":")[2]
            for section in parser.sections()
            if section.startswith("group:")
            for program in _programs(parser[section])
        }
        self._known = _Expansions(host_node_name=platform.node())
        text = self._expanded("supervisord", "environment", self._known)
        self._env = self._environment("supervisord", text)
        self._known.update((f"ENV_{name}", value) for name, value in self._env.items())

    def convert(self) -> Imported:
        programs: dict[str, _Ordered] = {}
        memmon = [
            listener
            for listener in self._parser.sections()
            if listener.startswith("eventlistener:")
            and "memmon" in self._parser.get(listener, "command", fallback="")
        ]
        for section in memmon:
            self._read_memmon(section)
        for section in self._parser.sections():
            kind, _, name = section.partition(":")
            if kind == "program":
                priority = self._number(section, "priority", PRIORITY)
                programs[name] = _Ordered(priority, name, self._program(name))
            elif section == "inet_http_server":
                text = 'ignored: for a dashboard, add `node: {web: "127.0.0.1:9001"}` at the root'
                self._warn(section, text)
            elif section in _SERVERS or kind == "rpcinterface":
                self._warn(section, "ignored: `otp` does not need a server section to reach a node")
            elif kind == "eventlistener" and section not in memmon:
                self._warn(section, f"ignored: {_instead_of_listener(self._parser[section])}")
            elif kind != "group" and section not in (*_SECTIONS, *memmon):
                self._warn(section, "ignored: no equivalent in otp")
        if self._number("supervisord", "minprocs", MINPROCS) > MINPROCS:
            text = "minprocs ignored: children inherit the limit of `otp run`"
            self._warn("supervisord", text)
        if self._parser.get("supervisord", "user", fallback=""):
            text = "user: run `otp run` as that user, or set `user:` for each child"
            self._warn("supervisord", text)
        if (files := self._number("supervisord", "minfds", MINFDS)) > MINFDS:
            text = (
                f"minfds is a minimum, but `rlimits` allows each child at most {files} open files; "
                "remove that field if the limit of `otp run` is higher"
            )
            self._warn("supervisord", text)
        blocks = self._grouped(programs)
        if not blocks:
            raise ValueError("no [program:..] section")
        assert self._root.children is not None
        self._root.children += [
            listener.block for listener in sorted(blocks, key=lambda listener: listener[:2])
        ]
        return self._imported

    def _ends_supervisord(self, section: str) -> bool:
        """Whether the command signals supervisord, as many do to end their container."""
        command = self._parser.get(section, "command", fallback="")
        pidfile = self._parser.get("supervisord", "pidfile", fallback="")
        if pidfile in ("", "/dev/null"):
            pidfile = "supervisord.pid"
        return pidfile.rpartition("/")[2] in command or bool(_ENDS_SUPERVISORD.search(command))

    def _read_memmon(self, section: str) -> None:
        """Reads the memory limits that memmon enforces."""
        try:
            words = shlex.split(self._parser.get(section, "command"))
            options, _ = getopt.getopt(words[1:], *_MEMMON)
        except (ValueError, getopt.GetoptError) as error:
            self._warn(section, f"ignored: {error}; set `memory_max:` for each child")
            return
        for option, value in options:
            name, _, size = value.rpartition("=")
            if option in ("-a", "--any", "-p", "--program"):
                self._memory_max[name.rpartition(":")[2]] = size.upper().removesuffix("B")
            elif option in ("-g", "--group"):
                self._warn(section, f"{option} {value} ignored: set `memory_max:` for each child")
            elif value:
                self._warn(section, f"{option} ignored: no equivalent in otp")

    def _grouped(self, programs: dict[str, _Ordered]) -> list[_Ordered]:
        blocks: list[_Ordered] = []
        ungrouped = dict(programs)
        for section in self._parser.sections():
            kind, _, name = section.partition(":")
            if kind != "group":
                continue
            names = _programs(self._parser[section])
            if missing := [program for program in names if program not in ungrouped]:
                self._warn(section, f"unknown program {', '.join(missing)}")
            # Programs of equal priority keep the order of `programs=`.
            inner = sorted(
                (ungrouped.pop(program) for program in names if program in ungrouped),
                key=lambda one: one.priority,
            )
            group = Block({"id": self._ids.make(name), **RESTARTS}, [], [one[2] for one in inner])
            priority = self._number(section, "priority", PRIORITY)
            blocks.append(_Ordered(priority, name, at_once(group)))
        return [*ungrouped.values(), *blocks]

    def _warn(self, section: str, text: str) -> None:
        """Warns once for all processes of a program. The text also stands above the first one."""
        is_server = section in _SERVERS or section.startswith("rpcinterface:")
        block = self._blocks.get(section, None if is_server else self._root)
        self._imported.warn(f"[{section}]", text, block)

    # ------------------------------------------------------------ values

    def _expanded(self, section: str, key: str, known: Mapping[str, Any], default: str = "") -> str:
        text = self._parser.get(section, key, fallback=default)
        try:
            return text % known
        except KeyError, ValueError, TypeError:
            self._warn(section, f"{key} contains an unknown expansion; not expanded")
            return text

    def _setting(self, section: str, key: str, default: str) -> str:
        """A number, a word or a boolean. Its variables have the values of this shell."""
        shell = {f"ENV_{name}": value for name, value in self._environ.items()}
        text = self._parser.get(section, key, fallback=default)
        try:
            value = text % {**shell, **self._known}
            for name in _VARIABLE.findall(text):
                if f"ENV_{name}" not in self._known:
                    self._warn(section, fixed_text(key, name, value))
            return value
        except KeyError as error:
            name = str(error.args[0]).removeprefix("ENV_")
            self._warn(section, f"{key}: {name} is not set in this shell; using {default}")
        except ValueError, TypeError:
            self._warn(section, f"{key} contains an unknown expansion; using {default}")
        return default

    def _number(self, section: str, key: str, default: int) -> int:
        try:
            return int(self._setting(section, key, str(default)))
        except ValueError:
            self._warn(section, f"{key} is not a whole number; using {default}")
            return default

    def _is_true(self, section: str, key: str, default: str) -> bool:
        return self._setting(section, key, default).lower() in TRUE

    def _autostart(self, section: str) -> bool | str:
        """A variable of the shell stays one, so that each machine decides by itself."""
        variable = _VARIABLE.fullmatch(self._parser.get(section, "autostart", fallback=""))
        if variable is None or f"ENV_{variable[1]}" in self._known:
            return self._is_true(section, "autostart", "true")
        name, block = variable[1], self._blocks[section]
        return self._imported.switch(name, self._environ.get(name), f"[{section}]", block)

    def _environment(self, section: str, text: str) -> dict[str, str]:
        """Parses KEY="value",KEY=value as supervisord does: a backslash is no escape."""
        lexer = shlex.shlex(text)
        lexer.wordchars += "/.+-():\0{}"  # the last three: a variable
        variables: dict[str, str] = {}
        try:
            tokens = list(lexer)
        except ValueError as error:
            self._warn(section, f"environment: {error}")
            return {}
        while tokens:
            end = tokens.index(",") if "," in tokens else len(tokens)
            pair, tokens = tokens[:end], tokens[end + 1 :]
            if len(pair) == 3 and pair[1] == "=" and _NAME.fullmatch(pair[0]):
                variables[pair[0]] = pair[2].strip("'\"")
            elif pair:
                pair_text = "".join(pair)
                self._warn(section, f"environment: {pair_text!r} is not KEY=value; ignored")
        return variables

    # ------------------------------------------------------------ one program

    def _program(self, name: str) -> Block:
        section = f"program:{name}"
        first = self._blocks[section] = Block({})
        count = self._number(section, "numprocs", 1)
        if not 1 <= count <= PROCESSES_MAX:
            self._warn(section, f"numprocs is {count}, the limit is {PROCESSES_MAX}; using 1")
            count = 1
        start = self._number(section, "numprocs_start", 0)
        for key, _ in self._parser.items(section):
            if key not in _CONVERTED and key not in _NO_WARNING:
                self._warn(section, f"{key} ignored: no equivalent in otp")
        if self._parser.get(section, "startretries", fallback="3").strip() != "3":
            self._warn(section, "startretries ignored: use `max_restarts:`")
        if self._ends_supervisord(section):
            self._warn(section, f"the command seems to stop supervisord; {_ESSENTIAL}")
        processes = [self._process(name, number, count) for number in range(start, start + count)]
        block = processes[0]
        if count > 1:
            processes.sort(key=lambda process: str(process.fields["id"]))
            block = processes[0]  # all have the same comments
            below = [
                msgspec.structs.replace(process, comments=[], commented_out=False)
                for process in processes
            ]
            fields = {"id": self._ids.make(name), **RESTARTS}
            block = at_once(Block(fields, block.comments, below, block.commented_out))
        block.comments = [*first.comments, *block.comments]
        return block

    def _process(self, name: str, number: int, count: int) -> Block:
        """Converts process `number` of a program, which has `numprocs` = `count` processes."""
        section = f"program:{name}"
        group = self._groups.get(name, name)
        known = _Expansions(
            self._known, program_name=name, group_name=group, process_num=number, numprocs=count
        )
        own = self._environment(section, self._expanded(section, "environment", known))
        known.update((f"ENV_{key}", value) for key, value in own.items())
        default = "%(program_name)s" if count == 1 else "%(program_name)s_%(process_num)02d"
        id = self._expanded(section, "process_name", known, default)
        command = self._expanded(section, "command", known)
        fields: dict[str, Any] = {
            "id": self._ids.make(id),
            "command": self._command(section, command),
        }
        for key, field in (("directory", "cwd"), ("user", "user"), ("umask", "umask")):
            # A child inherits folder and umask of supervisord.
            inherited = self._parser.get("supervisord", key, fallback="") if key != "user" else ""
            if text := self._expanded(section, key, known, inherited):
                fields[field] = with_variables(text)
        if "user" in fields:
            fields["inherit_env"] = True
        if size := self._memory_max.get(fields["id"], self._memory_max.get("")):
            fields["memory_max"] = size
        if env := {key: with_variables(value) for key, value in {**self._env, **own}.items()}:
            fields["env"] = env
        files = self._number("supervisord", "minfds", MINFDS)
        if files > MINFDS:
            fields["rlimits"] = {"nofile": files}
        wanted = self._setting(section, "autorestart", "unexpected").lower()
        kind = "true" if wanted in TRUE else "unexpected" if wanted == "unexpected" else "false"
        fields["restart"] = RESTART[kind]
        starts = self._autostart(section)
        seconds = self._number(section, "startsecs", 1)
        if seconds and kind == "false":
            fields["retry_within"] = f"{seconds}s"
        elif seconds > 1:
            fields["backoff"] = backoff(f"{seconds}s")
        text = self._setting(section, "exitcodes", "0")
        codes = [int(code) for code in text.split(",") if code.strip().isdecimal()]
        if not codes or len(codes) < text.count(",") + 1:
            self._warn(section, f"exitcodes: {text!r} is not a list of numbers; using {codes or 0}")
        if codes not in ([], [0]):
            fields["success_codes"] = codes
        text = self._setting(section, "stopsignal", "TERM")
        if (stop := signal_name(text)) != "SIGTERM":
            fields["stop_signal"] = stop
        if self._is_true(section, "stopasgroup", "false"):
            fields["stop_group"] = True
        # With 0, supervisord kills when it next looks, which is up to a second later.
        seconds = self._number(section, "stopwaitsecs", STOP_SECONDS)
        fields["shutdown"] = f"{max(seconds, 1)}s"
        block = Block(fields)
        if kind == "false":
            # A job, or a command such as `pg_ctl start`.
            fields["daemon"] = True
            block.comments = [
                "Processes that it starts in the background keep running, as they "
                "do under supervisord."
            ]
        if not fields["command"]:
            block.commented_out, block.comments = True, ["no command:"]
            self._imported.warn(f"[{section}]", "commented out: no command")
        elif starts is not True:
            fields["autostart"] = starts
        self._add_logs(section, block, known)
        return block

    def _command(self, section: str, line: str) -> list[str]:
        """supervisord first replaces variables, and then splits the line with `shlex`."""
        try:
            words = shlex.split(line)
        except ValueError as error:
            self._warn(section, f"command: {error}; running it in a shell")
            return [*map(with_variables, with_stdin(["sh", "-c", line]))]
        if "\0" not in _QUOTED.sub("", line) and "$\0" not in line:
            return [*map(with_variables, with_stdin(words))]
        line = re.sub(rf"{_QUOTED.pattern}|(?<=\$)(?=\x00)", _separate_dollars, line)
        if WATCH.search(line):
            line = f"""bash -c '{OPEN_STDIN}exec "$@"' bash {line}"""
        return CommandLine(with_variables(line))

    def _add_logs(self, section: str, block: Block, known: Mapping[str, Any]) -> None:
        """Adds the log file, with the limits of its stream."""
        files: dict[str, str] = {}
        for stream in ("stdout", "stderr"):
            file = self._expanded(section, f"{stream}_logfile", known).strip()
            if not _NO_LOG_FILE.fullmatch(file):
                files[stream] = with_variables(file)
            elif file.lower() == "syslog":
                self._warn(section, f"{stream}_logfile=syslog: write `logs: {{output: syslog}}`")
        if self._is_true(section, "redirect_stderr", "false"):
            files.pop("stderr", None)
        if not files:
            return
        first = next(iter(files))
        size = self._setting(section, f"{first}_logfile_maxbytes", _LOG_BYTES).upper()
        backups = self._number(section, f"{first}_logfile_backups", _LOG_BACKUPS)
        limits: dict[str, Any] = {"max_bytes": size.strip().removesuffix("B"), "files": backups + 1}
        if size.strip() in ("0", "0B", "0KB", "0MB", "0GB"):  # never rotated
            limits = {"max_bytes": "infinity"}
        log_file(self._imported, f"[{section}]", block, [*files.values()], **limits)
