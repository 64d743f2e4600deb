"""Converts process-compose.yaml to a tree."""

from __future__ import annotations

import math
import re
import shlex
from collections.abc import Iterator, Mapping
from typing import Any

import yaml

from otp.cli.importers.blocks import (
    LOG_BYTES,
    RESTARTS,
    TRUE,
    Block,
    Ids,
    Imported,
    at_once,
    fixed_text,
    log_file,
    signal_name,
    split_command,
    with_variables,
)
from otp.spec.yaml_nodes import parse

STOP_SECONDS = 10
"""Default of process-compose."""
NOTE = "Imported from process-compose.yaml."
NEEDS = "A child starts when the children in its `depends_on` are ready."
RESTART = {"always": "permanent", "on_failure": "transient"}
"""All other policies never restart."""
DONE, DONE_WELL = "process_completed", "process_completed_successfully"
HEALTHY, LOGGED = "process_healthy", "process_log_ready"
# `$$` is a dollar sign, `$NAME` and `${NAME}` are variables of process-compose's environment.
_VARIABLE = re.compile(r"\$\$|\$\{([A-Za-z_]\w*)(?::-([^{}]*))?\}|\$([A-Za-z_]\w*)")
_REFERENCE = re.compile(r"\$(\{[A-Za-z_]|[A-Z_])")
"""A variable in a value of a file .env."""
_BACKGROUND = re.compile(r"(?<![&<>])&(?![&>])")
"""The `&` that starts a background job in a shell."""
_TEMPLATE = re.compile(r"\{\{\s*\.(\w+)\s*\}\}")
_GLOBAL = frozenset(
    {
        *("name", "version", "processes", "environment", "shell", "vars", "log_level"),
        *("log_length", "log_format", "is_strict", "is_tui_disabled", "disable_env_expansion"),
        *("log_configuration", "log_location", "is_dotenv_disabled"),
    }
)
_CONVERTED = frozenset(
    {
        *("availability", "command", "depends_on", "description", "disabled", "entrypoint"),
        *("environment", "is_daemon", "is_elevated", "liveness_probe", "log_configuration"),
        *("log_location", "readiness_probe", "ready_log_line", "replicas", "schedule"),
        *("shutdown", "vars", "working_dir", "launch_timeout_seconds", "disable_ansi_colors"),
        *("env_file", "extends", "is_disabled", "is_dotenv_disabled", "success_exit_codes"),
    }
)  # fmt: skip
_PROBE = {"exec", "http_get", "initial_delay_seconds", "period_seconds", "timeout_seconds"} | {
    "failure_threshold"
}
_CONVERTED_INSIDE = {
    "availability": {"restart", "backoff_seconds", "max_restarts", "exit_on_end"},
    "shutdown": {"command", "signal", "timeout_seconds", "parent_only"},
    "schedule": {"cron", "timezone", "interval"},
    "readiness_probe": _PROBE,
    "liveness_probe": _PROBE,
}
"""The same for the fields of some of them."""
WITHOUT_EQUAL = {
    "is_tty": "otp does not provide a terminal: wrap the command in `script -qefc '...' /dev/null`",
    "is_foreground": "otp does not provide a terminal: run the program in a shell",
    "namespace": "put the children into a supervisor with this id",
}


def read(text: str, file: str) -> dict[str, Any]:
    """Reads the YAML. Raises SpecError for a syntax error, ValueError for other content."""
    parse(text, file)  # with limits for size and depth
    try:
        project = yaml.safe_load(text)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        raise ValueError(f"line {line}: {error.problem}") from None
    except ValueError as error:  # such as the date 2024-99-99
        raise ValueError(f"a value is not valid: {error}") from None
    return project if isinstance(project, dict) else {}


def from_process_compose(
    project: Mapping[str, Any],
    *,
    env: Mapping[str, str] | None = None,
    environ: Mapping[str, str] | None = None,
) -> Imported:
    """Converts each process to a child. `depends_on` is the order, and sets `ready`.

    `env` has the variables of a file .env in the same folder, `environ` those of the shell. Raises
    ValueError.
    """
    processes = project.get("processes")
    if not isinstance(processes, dict) or not processes:
        raise ValueError("no `processes:`")
    for name, process in processes.items():
        if not isinstance(process, dict):
            raise ValueError(f"processes: {name} is not a mapping with `command`")
    processes = {str(name): _extended(processes, str(name)) for name in processes}
    project = {**project, "processes": processes}
    if _is_true(project.get("is_dotenv_disabled")):
        env = None
    name = Ids().make(str(project.get("name") or "process-compose"))
    imported = Imported(Block({"id": name, **RESTARTS}, [NOTE], []))
    for key in project:
        if key not in _GLOBAL and not str(key).startswith("x-"):
            imported.warn(f"{key}:", "has no equivalent in otp", imported.root)
    if names := [key for key, value in (env or {}).items() if _REFERENCE.search(value)]:
        text = f"{', '.join(names)}: otp does not expand variables in an env file"
        imported.warn(".env:", f"{text}; put the full value there, or use `env:`", imported.root)
    waits = _conditions(processes, imported)
    ids = Ids()
    blocks = {
        name: _Process(project, name, waits, ids, imported, env, environ or {}).convert()
        for name in _in_order(processes, waits)
    }
    imported.root.children = [*blocks.values()]
    needed = {dependency for one in processes.values() for dependency, _ in _dependencies(one)}
    if "parallel" in at_once(imported.root).fields and not needed.isdisjoint(blocks):
        _add_dependencies(processes, blocks)
        imported.root.comments.insert(1, NEEDS)
    return imported


def _add_dependencies(processes: Mapping[str, Any], blocks: Mapping[str, Block]) -> None:
    """Writes `depends_on`. `blocks` has the dependencies of each child before it."""
    for name, block in blocks.items():
        needed: list[str] = []
        for dependency, condition in _dependencies(processes[name]):
            other = blocks.get(dependency)
            if other is None or other.commented_out:
                continue
            if "schedule" in other.fields or other.fields.get("autostart") is False:
                continue  # it does not start with the others
            if condition == "process_started" and "ready" in other.fields:
                needed += other.fields.get("depends_on", [])  # it starts when these are ready
            else:
                needed.append(other.fields["id"])
        if needed:
            block.fields["depends_on"] = [*dict.fromkeys(needed)]


def _extended(processes: Mapping[Any, Any], name: str) -> dict[str, Any]:
    """Returns a process with what it inherits by `extends`. Raises ValueError."""
    known = {str(key): process for key, process in processes.items()}
    chain, process = [name], dict(known[name])
    while base := process.pop("extends", None):
        if str(base) not in known:
            raise ValueError(f"processes: {chain[-1]} extends {base}, which is unknown")
        if str(base) in chain:
            raise ValueError(f"extends forms a cycle: {', '.join([*chain, str(base)])}")
        chain.append(str(base))
        process = _merged(known[str(base)], process)
        process["extends"] = known[str(base)].get("extends")
    return process


def _merged(base: Mapping[str, Any], own: Mapping[str, Any]) -> dict[str, Any]:
    """Merges settings as process-compose does. Lists are joined, and `false` is as good as none."""
    merged = {**base}
    for key, value in own.items():
        inherited = base.get(key)
        if key == "environment":
            merged[key] = [*_lines(inherited), *_lines(value)]  # the last one counts
        elif isinstance(value, dict) and isinstance(inherited, dict):
            merged[key] = _merged(inherited, value)
        elif isinstance(value, list) and isinstance(inherited, list):
            merged[key] = [*inherited, *value]
        elif value or key not in base or key == "is_disabled":
            merged[key] = value
    return merged


def _lines(environment: Any) -> list[Any]:
    """Returns variables as a list of KEY=value."""
    if isinstance(environment, dict):
        return [f"{key}={value}" for key, value in environment.items()]
    return environment if isinstance(environment, list) else [environment] if environment else []


def _dependencies(process: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """The name of each dependency, and the condition."""
    depends = process.get("depends_on") or {}
    if isinstance(depends, list):
        depends = dict.fromkeys(map(str, depends))
    for name, dependency in depends.items() if isinstance(depends, dict) else ():
        condition = dependency.get("condition") if isinstance(dependency, dict) else dependency
        yield str(name), str(condition or "process_started")


def _conditions(processes: Mapping[str, Any], imported: Imported) -> dict[str, set[str]]:
    """Returns the conditions that other processes wait for, by the name of the dependency."""
    waits: dict[str, set[str]] = {name: set() for name in processes}
    for name, process in processes.items():
        for dependency, condition in _dependencies(process):
            if dependency in waits:
                waits[dependency].add(condition)
            else:
                imported.warn(
                    f"{name}:", f"depends_on: unknown process {dependency}", imported.root
                )
    return {name: conditions - {"process_started"} for name, conditions in waits.items()}


def _in_order(processes: Mapping[str, Any], waits: Mapping[str, set[str]]) -> list[str]:
    """Dependencies come first. Those that others wait for come late, so that they delay few."""
    left = {
        name: {one for one, _ in _dependencies(process) if one in waits}
        for name, process in processes.items()
    }
    order: list[str] = []
    while left:
        free = [name for name, dependencies in left.items() if dependencies <= set(order)]
        if not free:
            raise ValueError(f"depends_on forms a cycle: {', '.join(left)}")
        name = min(free, key=lambda name: bool(waits[name]))
        order.append(name)
        del left[name]
    return order


def _is_true(value: Any) -> bool:
    return value is True or str(value).lower() in TRUE


def _mapping(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


class _Process:
    """Converts one entry of `processes`."""

    def __init__(
        self,
        project: Mapping[str, Any],
        name: str,
        waits: Mapping[str, set[str]],
        ids: Ids,
        imported: Imported,
        env: Mapping[str, str] | None,
        environ: Mapping[str, str],
    ) -> None:
        self._project = project
        self._name = name
        self._process = project["processes"][name]
        self._waits, self._imported = waits[name], imported
        self._env_file, self._environ = env, environ
        self._vars = {**_mapping(project.get("vars")), **_mapping(self._process.get("vars"))}
        self._block = Block({"id": ids.make(name)})
        self._replicas = self._number(self._process, "replicas", 1)
        shell = _mapping(project.get("shell"))
        self._shell = [
            str(shell.get("shell_command", "bash")), str(shell.get("shell_argument", "-c"))
        ]  # fmt: skip

    def _warn(self, text: str) -> None:
        self._imported.warn(f"{self._name}:", text, self._block)

    # ------------------------------------------------------------ values

    def _expanded(self, value: Any) -> str:
        """Replaces templates, and marks variables of the environment with a zero byte."""

        def template(match: re.Match[str]) -> str:
            if match[1] == "PC_REPLICA_NUM":
                return "{replica}" if self._replicas > 1 else "0"
            return str(self._vars.get(match[1], match[0]))

        def variable(match: re.Match[str]) -> str:
            name, default = match[1] or match[3], match[2] or ""
            if not name:
                return "$"
            return (self._env_file or {}).get(name, f"\0{{{name}:-{default}}}")

        text = "" if value is None else str(value)
        if not _is_true(self._project.get("disable_env_expansion")):
            text = _VARIABLE.sub(variable, text)
        text = _TEMPLATE.sub(template, text)
        if "{{" in text:
            self._warn("a template with {{..}} was not converted")
        return text

    def _text(self, value: Any) -> str:
        return with_variables(self._expanded(value))

    def _number(self, settings: Mapping[str, Any], key: str, default: int) -> int:
        known = {**self._environ, **(self._env_file or {})}
        written = str(settings.get(key, default))
        text = _VARIABLE.sub(lambda m: known.get(m[1] or m[3], m[2] or ""), written)
        if text.removeprefix("-").isdecimal():
            for match in _VARIABLE.finditer(written):
                if (name := match[1] or match[3]) not in (self._env_file or {}):
                    self._warn(fixed_text(key, name, text))
            return int(text)
        self._warn(f"{key} is {settings[key]!r}, which is not a number; using {default}")
        return default

    # ------------------------------------------------------------ fields

    def convert(self) -> Block:
        process, fields = self._process, self._block.fields
        if process.get("description"):
            self._block.comments.append(self._expanded(process["description"]))
        own, fields["command"] = self._command()
        fields["cwd"] = self._text(process.get("working_dir") or ".")
        has_dotenv = self._env_file is not None and not _is_true(process.get("is_dotenv_disabled"))
        if process.get("env_file"):
            file = self._text(process["env_file"])
            fields["env_file"] = [".env", file] if has_dotenv else file
        elif has_dotenv:
            fields["env_file"] = ".env"
        if env := self._env() | own:
            fields["env"] = env
        if self._replicas > 1:
            fields["replicas"] = self._replicas
        if codes := process.get("success_exit_codes"):
            codes = [0, *(codes if isinstance(codes, list) else [codes])]
            fields["success_codes"] = [*dict.fromkeys(codes)]
        policy = _mapping(process.get("availability"))
        restart = str(policy.get("restart") or "no").replace("-", "_")
        fields["restart"] = RESTART.get(restart, "never")
        if _is_true(policy.get("exit_on_end")):
            fields["essential"] = True
        elif restart == "exit_on_failure":
            self._warn("exit_on_failure: with `essential: true`, otp stops after any exit")
        if policy.get("backoff_seconds"):
            pause = f"{self._number(policy, 'backoff_seconds', 1)}s"
            fields["backoff"] = {"initial": pause, "factor": 1, "max": pause, "jitter": 0}
        if policy.get("max_restarts"):
            self._warn("max_restarts: after too many restarts, otp pauses, then tries again")
        self._add_probes()
        stop = _mapping(process.get("shutdown"))
        name = signal_name(str(self._number(stop, "signal", 15)))
        is_daemon = _is_true(process.get("is_daemon"))
        if command := self._expanded(stop.get("command")).strip():
            if not _BACKGROUND.search(command):  # otherwise `$!` is the command's own job
                command = command.replace("$!", "$OTP_PID")
            if is_daemon and process.get("command"):  # a shell stands in for it: see `_command`
                command = f"({command}\n) && kill $OTP_PID"
            elif process.get("command"):  # after a failure, a signal could cut its shutdown short
                command = f"({command}\n) || true"
                self._warn(
                    "shutdown: if the command fails, the program is killed without a stop signal; "
                    "remove `|| true` to send one"
                )
            fields["stop_command"] = [*self._shell, with_variables(command)]
        has_command = command or is_daemon
        if name != "SIGTERM" and not has_command:
            fields["stop_signal"] = name
        if not has_command and not _is_true(stop.get("parent_only")):
            fields["stop_group"] = True
        fields["shutdown"] = f"{max(self._number(stop, 'timeout_seconds', STOP_SECONDS), 1)}s"
        schedule = _mapping(process.get("schedule"))
        if schedule.get("cron"):
            fields["schedule"] = self._text(schedule["cron"])
            if schedule.get("timezone"):
                fields["timezone"] = self._text(schedule["timezone"])
            fields.pop("restart")
        elif schedule.get("interval"):
            fields["autostart"] = False
            text = (
                f"otp cannot express an interval of {schedule['interval']}: "
                "set `schedule:` yourself"
            )
            self._warn(f"schedule: {text}")
        is_disabled = process.get("is_disabled", process.get("disabled"))
        if _is_true(is_disabled) or _is_true(process.get("is_foreground")):
            fields["autostart"] = False
        elif _VARIABLE.search(str(is_disabled)):
            self._warn(
                f"disabled: {is_disabled} ignored; use `autostart:`, which means the opposite"
            )
        if process.get("log_location"):
            self._add_logs()
        elif self._project.get("log_location"):  # one file for all: each line names its child
            shared = {"file": self._text(self._project["log_location"]), "format": "text"}
            fields["logs"] = {**shared, "mode": "0644", "max_bytes": LOG_BYTES}
        for key in map(str, process):
            if key in WITHOUT_EQUAL and process[key]:
                self._warn(f"{key}: {WITHOUT_EQUAL[key]}")
            elif key not in _CONVERTED and key not in WITHOUT_EQUAL and not key.startswith("x-"):
                self._warn(f"{key}: has no equivalent in otp")
        for key, known in _CONVERTED_INSIDE.items():
            for inner, value in _mapping(process.get(key)).items():
                if inner not in known and str(value) not in ("None", "False", "1"):
                    self._warn(f"{key}: {inner} has no equivalent in otp")
        if not fields["command"]:
            self._block.commented_out = True
            self._warn("commented out: it has no `command`")
        return self._block

    def _command(self) -> tuple[dict[str, str], list[str]]:
        """The variables before the program, and its words."""
        process = self._process
        command = self._expanded(process.get("command")).strip()
        if not command:
            words = process.get("entrypoint")
            return {}, [self._text(one) for one in words] if isinstance(words, list) else []
        if _is_true(process.get("is_elevated")):
            command = f"sudo {command}"
        if _is_true(process.get("is_daemon")):
            # The shell stays, since otp kills what a program leaves behind.
            command = f"trap exit TERM; {command} || exit; sleep infinity & wait"
            return {}, [*self._shell, with_variables(command)]
        if DONE in self._waits:  # any exit code will do
            command = f"({command}\n) || true"
        env, words, _ = split_command(command, self._shell)
        env = {key: with_variables(value) for key, value in env.items()}
        return env, [*map(with_variables, words)]

    def _env(self) -> dict[str, str]:
        env: dict[str, str] = {}
        from_file = self._env_file if self._block.fields.get("env_file") == ".env" else None
        for settings in (self._project, self._process):
            for line in _lines(settings.get("environment")):
                name, equals, value = str(line).partition("=")
                if not equals:
                    self._warn(f"environment: {line!r} is not KEY=value; ignored")
                elif name not in (from_file or {}) or value not in (f"${name}", f"${{{name}}}"):
                    env[name] = self._text(value)
        if "PC_REPLICA_NUM" in str(self._process):
            env["PC_REPLICA_NUM"] = "{replica}" if self._replicas > 1 else "0"
        if "PC_PROC_NAME" in str(self._process):
            env["PC_PROC_NAME"] = self._name
        return env

    def _add_probes(self) -> None:
        process, fields = self._process, self._block.fields
        readiness, liveness = process.get("readiness_probe"), process.get("liveness_probe")
        if self._waits & {DONE, DONE_WELL}:
            fields["ready"] = "exit"
        elif LOGGED in self._waits and process.get("ready_log_line"):
            fields["ready"] = {"log": self._text(process["ready_log_line"]), "timeout": "infinity"}
        elif HEALTHY in self._waits and (probe := self._probe(readiness or liveness)):
            every, failures, delay = self._times(readiness or liveness)
            limit = f"{delay + every * failures}s"
            fields["ready"] = {**probe, "interval": f"{every}s", "timeout": limit}
        # process-compose also stops a process whose readiness probe fails later.
        if fields.get("ready") != "exit" and (probe := self._probe(liveness or readiness)):
            settings = _mapping(liveness or readiness)
            every, failures, delay = self._times(settings)
            fields["liveness"] = {
                **probe,
                "interval": f"{every}s",
                "timeout": f"{max(self._number(settings, 'timeout_seconds', 1), 1)}s",
                "failures": failures + math.ceil(delay / every),
            }

    def _times(self, probe: Any) -> tuple[int, int, int]:
        """The period, the number of failures, and the delay at the start."""
        settings = _mapping(probe)
        every = self._number(settings, "period_seconds", 10)
        failures = self._number(settings, "failure_threshold", 3)
        delay = self._number(settings, "initial_delay_seconds", 0)
        return every if every > 0 else 10, failures if failures > 0 else 3, max(delay, 0)

    def _probe(self, probe: Any) -> dict[str, Any]:
        """The target of a probe, or nothing."""
        http, run = _mapping(_mapping(probe).get("http_get")), _mapping(_mapping(probe).get("exec"))
        if run.get("command"):
            command = self._expanded(run["command"]).strip()
            if run.get("working_dir"):
                command = f"cd {shlex.quote(self._expanded(run['working_dir']))} && {command}"
            env, words, _ = split_command(command, self._shell)
            return {"exec": [*map(with_variables, [*self._shell, command] if env else words)]}
        if not http:
            return {}
        for key in ("headers", "status_code"):
            if http.get(key) not in (None, {}, 200):
                self._warn(f"http_get: {key} ignored: any 2xx or 3xx status counts as success")
        host, scheme = http.get("host") or "127.0.0.1", http.get("scheme") or "http"
        port = f":{self._text(http['port'])}" if http.get("port") else ""
        path = self._text(http.get("path") or "/")
        return {"http": f"{self._text(scheme)}://{self._text(host)}{port}{path}"}

    def _add_logs(self) -> None:
        rotation = _mapping(_mapping(self._process.get("log_configuration")).get("rotation"))
        limits: dict[str, Any] = {}
        if rotation.get("max_size_mb"):
            limits["max_bytes"] = f"{self._number(rotation, 'max_size_mb', 1)}M"
        if rotation.get("max_backups"):
            limits["files"] = self._number(rotation, "max_backups", 5) + 1
        path = self._text(self._process["log_location"]).replace("{PC_REPLICA_NUM}", "{replica}")
        if self._replicas > 1 and "{replica}" not in path:
            path += ".{replica}"
        log_file(self._imported, f"{self._name}:", self._block, [path], **limits)
