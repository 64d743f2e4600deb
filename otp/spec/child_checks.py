"""Checks a worker or a program: its fields, env files, code and probes."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

import msgspec

from otp.core.imports import importer
from otp.core.text import did_you_mean, format_value
from otp.core.tree import EnvSource, UserIds
from otp.spec import environment, facts, rules
from otp.spec.durable_checks import durable_problems
from otp.spec.facts import ProbeFacts, StartFacts
from otp.spec.field_checks import (
    LocatedProblem,
    Place,
    Where,
    backoff_problems,
    command_problems,
    env_problems,
    field_problems,
    item_problems,
    struct_problems,
    walk,
)
from otp.spec.replicas import MARK
from otp.spec.rules import TEXT, is_list, is_mapping
from otp.spec.schedule import next_run
from otp.spec.supervisor_checks import parent_problems
from otp.spec.tree import (
    PROBES,
    ChildLogs,
    ChildSpec,
    Liveness,
    PerKeyOptions,
    PoolOptions,
    Ready,
    TopologySpec,
    probes,
)


def child_problems(place: Place, imports: bool) -> Iterator[LocatedProblem]:
    """Checks one worker or program."""
    where = place.where
    spec = place.spec
    parent = place.parent
    is_template = parent is not None and parent.strategy == "simple_one_for_one"
    yield from field_problems(spec, where)
    yield from parent_problems(place)
    if spec.start is None and spec.command is None:
        text = "needs `start` (a class or function) or `command` (a program)"
        yield where, f"{format_value(spec.id)} {text}; a supervisor needs `children`"
    if spec.start is not None and spec.command is not None:
        yield (*where, "command"), "a child has either `start` or `command`: remove one"
    if spec.command is not None and spec.args and spec.start is None:
        yield (*where, "args"), "`args` only applies to `start`: append arguments to `command`"
    if isinstance(spec.fork, bool) and spec.command is not None and spec.start is None:
        yield (*where, "fork"), "`fork` only applies to `start`, not to a program: remove it"
    if spec.daemon is True and spec.start is not None:
        yield (
            (*where, "daemon"),
            "`daemon` only applies to a `command` that starts a daemon and exits",
        )
    if spec.stop_command is not None and spec.start is not None:
        text = "`stop_command` only applies to a program with `command`: remove it"
        yield (*where, "stop_command"), text
    yield from command_problems(spec.command, (*where, "command"))
    yield from command_problems(spec.stop_command, (*where, "stop_command"))
    yield from command_problems(spec.check, (*where, "check"))
    yield from env_problems(spec, where)
    yield from _limits(spec, where, on_this_machine=imports)
    yield from start_problems(spec, where, partial=is_template, imports=imports)
    yield from _health(spec, where, imports)
    yield from backoff_problems(spec.backoff, (*where, "backoff"))
    if spec.logs is not None:
        yield from struct_problems(spec.logs, ChildLogs, (*where, "logs"))
    if any((spec.schedule, spec.timezone, spec.random_delay, spec.missed != "skip")):
        yield from _schedule(spec, where, is_template)
    if spec.success_within is not None or spec.run_timeout is not None:
        yield from _job_limits(spec, where, is_template)
    if spec.recycle is True:
        yield from _recycle(spec, (*where, "recycle"))
    if spec.pool is not None:
        yield from _pool(spec, where, imports)
    if spec.replicas is not None or spec.pool is not None:
        yield from _replicas(spec, where, is_template)
    if spec.per_key is not None:
        yield from _per_key(spec, where, is_template, imports)
    else:
        yield from durable_problems(spec, where, is_template, start_facts(spec, imports))


def _job_limits(spec: ChildSpec, where: Where, is_template: bool) -> Iterator[LocatedProblem]:
    is_awaited = isinstance(spec.ready, Ready) and spec.ready.exit
    several = (spec.replicas, spec.pool, spec.per_key, spec.durable)
    if is_template or any(field is not None for field in several):
        problem = "requires a job with one process: remove this field"
    elif not (spec.schedule or spec.restart in ("never", "temporary") or is_awaited):
        problem = "requires a job: add `schedule`, `restart: never` or `ready: exit`"
    else:
        return
    for name in ("success_within", "run_timeout"):
        if getattr(spec, name) is not None:
            yield (*where, name), f"`{name}` {problem}"


def _recycle(spec: ChildSpec, where: Where) -> Iterator[LocatedProblem]:
    if spec.schedule or (isinstance(spec.ready, Ready) and spec.ready.exit):
        field = "schedule" if spec.schedule else "ready: exit"
        yield where, f"a job with `{field}` does not restart when it is done: remove `recycle`"
    elif spec.per_key is not None or spec.durable is not None:
        field = "durable" if spec.per_key is None else "per_key"
        yield where, f"a child with `{field}` manages its own processes: remove `recycle`"
    elif spec.restart != "permanent":
        yield where, "`recycle` requires `restart: permanent`: remove `restart` or `recycle`"


def _schedule(spec: ChildSpec, where: Where, is_template: bool) -> Iterator[LocatedProblem]:
    if spec.schedule is None:
        for name in ("timezone", "random_delay", "missed"):
            if getattr(spec, name) not in (None, "skip"):
                yield (
                    (*where, name),
                    f"`{name}` requires `schedule`: add a schedule, or remove this field",
                )
    elif isinstance(spec.schedule, str) and isinstance(spec.timezone, str | None):
        for field, schedule, timezone in (
            ("schedule", spec.schedule, "UTC"),
            ("timezone", "@daily", spec.timezone or ""),
        ):
            try:
                next_run(schedule, timezone, 0)
            except ValueError as error:
                yield (*where, field), str(error)
    if spec.replicas is not None or spec.pool is not None or is_template:
        text = "only a child with one process can have a `schedule`"
        yield (*where, "schedule"), f"{text}: declare a separate child for each process"
    if spec.essential is True:
        text = "the node would stop as soon as the first scheduled run ends: remove `essential`"
        yield (*where, "essential"), text


def _pool(spec: ChildSpec, where: Where, imports: bool) -> Iterator[LocatedProblem]:
    yield from struct_problems(spec.pool, PoolOptions, (*where, "pool"))
    if spec.replicas is not None:
        yield (*where, "replicas"), "a pool uses `size` instead of `replicas`: remove one"
    if spec.command is not None or is_server(spec, imports) is False:
        text = "only an Actor or a GenServer can be the worker of a pool: use `replicas`"
        yield (*where, "pool"), text
    start, key = start_facts(spec, imports), getattr(spec.pool, "hash_by", None)
    if isinstance(key, str) and key and start and start.is_actor:
        names = sorted({name for one in start.methods.values() for name in one.arguments})
        if key not in names:
            text = f"no method of {start.name} has an argument {format_value(key)}"
            yield (*where, "pool", "hash_by"), text + did_you_mean(key, names)


def _replicas(spec: ChildSpec, where: Where, is_template: bool) -> Iterator[LocatedProblem]:
    if is_template:
        field = "replicas" if spec.pool is None else "pool"
        text = f"a template cannot have `{field}`: start as many children from it as you need"
        yield (*where, field), text
    if spec.name is not None:
        text = f"replicas cannot share a name: use their paths {spec.id}/0, {spec.id}/1 and so on"
        yield (*where, "name"), text
    if spec.significant is True:
        text = (
            "a child with multiple processes cannot be significant: remove one of the two settings"
        )
        yield (*where, "significant"), text


_NOT_PER_KEY = {
    "each key has one process": ("replicas", "pool", "durable"),
    "its keys are found by its path": ("name",),
    "only messages start its processes": ("schedule", "restart", "retry_within", "backoff"),
    "the exit of a key affects nothing else": ("significant", "essential"),
    "a key is ready when `on_start` returns": ("ready",),
}
"""The fields that a child with `per_key` cannot have, by reason."""


def _per_key(
    spec: ChildSpec, where: Where, is_template: bool, imports: bool
) -> Iterator[LocatedProblem]:
    place = (*where, "per_key")
    yield from struct_problems(spec.per_key, PerKeyOptions, place)
    start = start_facts(spec, imports)
    if start and start.is_durable:
        yield place, "an otp.Durable has keys already: use `durable` instead of `per_key`"
        return
    if spec.command is not None or not (start is None or start.is_actor):
        yield place, "`per_key` requires a subclass of otp.Actor: use one, or remove this field"
    if is_template:
        yield place, "a template cannot have `per_key`: move the child to an ordinary supervisor"
    defaults = ChildSpec(spec.id)
    for why, fields in _NOT_PER_KEY.items():
        for field in fields:
            if getattr(spec, field) != getattr(defaults, field):
                yield (*where, field), f"a child with `per_key` cannot have `{field}`: {why}"


def _limits(spec: ChildSpec, where: Where, *, on_this_machine: bool) -> Iterator[LocatedProblem]:
    """Checks resource limits; for a tree that runs on this machine, also user and env file."""
    if is_mapping(spec.rlimits):
        yield from item_problems(spec.rlimits, (*where, "rlimits"), rules.RLIMIT)
        for name in (name for name in spec.rlimits if name not in rules.RLIMITS):
            hint = did_you_mean(name, rules.RLIMITS) or f"; use {', '.join(rules.RLIMITS)}"
            yield (*where, "rlimits", name), f"{format_value(name)} is not a resource limit{hint}"
    user = None
    if on_this_machine and spec.user is not None and not rules.USER(spec.user):
        try:
            user = environment.find(spec.user)
        except LookupError as error:
            yield (*where, "user"), str(error)
    yield from _env_files(spec.env_file, where, user, on_this_machine)


def shared_env_file_problems(place: Place, *, on_this_machine: bool) -> Iterator[LocatedProblem]:
    """Checks the `env_file` of a supervisor. Which links are followed depends on a child's user."""
    if (files := place.spec.env_file) is None:
        return
    users: list[UserIds | None] = []
    for _, _, spec, _ in walk(place.spec, place.where, place.path) if on_this_machine else ():
        if isinstance(spec, ChildSpec) and (spec.user is None or not rules.USER(spec.user)):
            with suppress(LookupError):  # reported for the child
                users.append(environment.find(spec.user) if spec.user else None)
    yield from dict.fromkeys(
        problem
        for user in dict.fromkeys(users or [None])
        for problem in _env_files(files, place.where, user, on_this_machine)
    )


def _env_files(
    files: Any, where: Where, user: UserIds | None, on_this_machine: bool
) -> Iterator[LocatedProblem]:
    for index, file in enumerate(files if is_list(files) else [] if files is None else [files]):
        place = (*where, "env_file", index) if is_list(files) else (*where, "env_file")
        problems = list(_env_file(file, place))
        yield from problems
        if on_this_machine and not problems:
            source = EnvSource(**file) if isinstance(file, Mapping) else EnvSource(file)
            try:
                # The node takes `current/../x` for a file beside the link, unlike the kernel.
                path = os.path.normpath(source.path) if os.pardir in source.path else source.path
                environment.read(path, user, required=source.required)
            except environment.EnvFileError as error:
                yield place, str(error)


def _env_file(file: Any, where: Where) -> Iterator[LocatedProblem]:
    """Checks one file of `env_file`: a path, or a mapping with `path` and `required`."""
    if not isinstance(file, Mapping):
        if message := TEXT(file):
            yield where, f"{message}: use a path, or {{path: .env.local, required: false}}"
        return
    known = {"path": rules.LOG_PATH, "required": rules.BOOLEAN}
    for key, value in file.items():
        if key not in known:
            yield (
                (*where, key),
                f"{format_value(key)} is not a key of an env file; use path, required",
            )
        elif message := known[key](value):
            yield (*where, key), message
    if "path" not in file:
        yield where, "an env file needs `path:`"


def start_problems(
    spec: ChildSpec | TopologySpec, where: Where, *, partial: bool, imports: bool
) -> Iterator[LocatedProblem]:
    """Checks that `start` can be imported and accepts `args`."""
    if not is_mapping(spec.args):
        return
    if problem := _code_problem(StartFacts, spec.start, imports):
        yield (*where, "start"), problem
    elif start := start_facts(spec, imports):
        args = dict(spec.args)
        several = getattr(spec, "replicas", None) or getattr(spec, "pool", None)
        if several and start.accepts("replica"):
            args.setdefault("replica", 0)
        for key, message in start.argument_problems(args, partial=partial):
            if key is None:  # a missing argument
                yield (*where, "args" if spec.args else "start"), f"{message}: add it to `args`"
            else:
                yield (*where, "args", key), message


# ---------------------------------------------------------------- health of a child


def _health(spec: ChildSpec, where: Where, imports: bool) -> Iterator[LocatedProblem]:
    for field, kind in (("ready", Ready), ("liveness", Liveness)):
        if (value := getattr(spec, field)) is not None:
            yield from _probe(spec, value, kind, (*where, field), imports)
    if isinstance(spec.ready, Ready) and spec.ready.exit is True:
        if spec.liveness is not None:
            text = "with `ready: exit` the child must exit: use `timeout` of `ready`"
            yield (*where, "liveness"), text
        if spec.daemon is True:
            text = "a daemon runs until it is stopped: use `tcp` or another probe"
            yield (*where, "ready"), text
        if is_server(spec, imports):
            text = "a server runs until it is stopped: use a function or a `command`"
            yield (*where, "ready"), text
    if spec.heartbeat is not None and spec.command is not None:
        yield (*where, "heartbeat"), "a program cannot answer heartbeats: use `liveness`"
    elif spec.heartbeat is not None and is_server(spec, imports) is False:
        yield (
            (*where, "heartbeat"),
            "only an Actor or a GenServer answers heartbeats: use `liveness`",
        )
    if spec.start_timeout != "infinity" and spec.command is not None:
        text = "`start_timeout` only applies to workers: use `ready`, which has a `timeout`"
        yield (*where, "start_timeout"), text


def _probe(
    spec: ChildSpec, probe: Any, kind: type[Any], where: Where, imports: bool
) -> Iterator[LocatedProblem]:
    if not isinstance(probe, kind):
        yield from struct_problems(probe, kind, where)
        return
    # An address with `{replica}` cannot be checked, so that of replica 0 is.
    addresses = {name: getattr(probe, name) for name in ("tcp", "http")} if spec.replicas else {}
    filled = {k: v.replace(MARK, "0") for k, v in addresses.items() if isinstance(v, str)}
    yield from field_problems(msgspec.structs.replace(probe, **filled), where)
    if len(given := probes(probe)) != 1:
        known = ", ".join(name for name in PROBES if name in kind.__struct_fields__)
        yield where, f"use exactly one of {known}; this has {' and '.join(given) or 'none'}"
    yield from command_problems(probe.exec, (*where, "exec"))
    if probe.call is not None:
        yield from _call(spec, probe.call, (*where, "call"), imports)


def _call(spec: ChildSpec, call: Any, where: Where, imports: bool) -> Iterator[LocatedProblem]:
    if spec.command is not None:
        yield where, "a program cannot answer calls: use tcp, http or exec"
        return
    if is_server(spec, imports) is False:
        yield where, "only an Actor or a GenServer answers calls: use tcp, http or exec"
    if isinstance(call, str) and call.isidentifier():
        start = start_facts(spec, imports)
        problem = _method_problem(start, call) if start else ""
    else:
        problem = _code_problem(ProbeFacts, call, imports)
    if problem:
        yield where, problem


def _method_problem(start: StartFacts, name: str) -> str:
    """Returns why a probe cannot call this method, or an empty text."""
    if not start.is_actor:
        text = f"{format_value(name)} looks like a method name, which only works for an otp.Actor"
        return f"{text}: use 'module:Class'"
    methods = start.methods
    if name not in methods:
        hint = did_you_mean(name, list(methods)) or f"; use {', '.join(methods) or 'another probe'}"
        return f"{start.name} has no public method {format_value(name)}{hint}"
    if methods[name].needs_arguments or methods[name].streams:
        return f"a probe calls {format_value(name)} without arguments and cannot read a stream"
    return ""


def _code_problem(kind: type[facts.Facts], given: Any, imports: bool) -> str:
    """Returns why an object or its "module:name" cannot be used, or an empty text."""
    if imports or not isinstance(given, str):
        return kind.of(given).problem
    try:
        importer.parse(given)
    except LookupError as error:
        return str(error)
    return ""


def is_server(spec: ChildSpec, imports: bool) -> bool | None:
    """Returns whether `start` is an Actor or a GenServer; None if that is unknown."""
    start = start_facts(spec, imports)
    return None if start is None else start.is_server


def start_facts(spec: ChildSpec | TopologySpec, imports: bool) -> StartFacts | None:
    """Returns the facts about `start`; None if it is missing, broken or not to be imported."""
    if spec.start is None or (isinstance(spec.start, str) and not imports):
        return None
    start = StartFacts.of(spec.start)
    return None if start.problem else start  # `start_problems` reports the problem
