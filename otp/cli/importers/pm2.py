"""Converts PM2's ecosystem file to a tree.

The file has `{"apps": [{"name": .., "script": ..}]}`, or JavaScript that exports it.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from otp.cli.importers.blocks import (
    LOG_BYTES,
    OPEN_STDIN,
    RESTARTS,
    WATCH,
    Block,
    Ids,
    Imported,
    Script,
    at_once,
    backoff,
    literal,
    log_file,
    with_stdin,
)

EVALUATION_SECONDS = 10.0
"""The time limit for a configuration in JavaScript."""
NOTE = "Imported from a PM2 ecosystem file. `otp logs` shows the children's output."
INTERPRETERS = {
    ".js": "node", ".cjs": "node", ".mjs": "node", ".ts": "bun", ".tsx": "bun", ".sh": "bash",
    ".py": "python", ".rb": "ruby", ".php": "php", ".pl": "perl", ".coffee": "coffee",
}  # fmt: skip
"""What PM2 starts a script with, by its extension. Other text files run with node."""
SCRIPTS = ("exec", "cmd", "command")
ALIASES = {
    "script": SCRIPTS,
    "interpreter": ("exec_interpreter",),
    "interpreter_args": ("node_args", "interpreterArgs"),
    "log_file": ("log",),
    "out_file": ("out", "output", "out_log"),
    "error_file": ("error", "err", "err_file", "err_log"),
    "cron_restart": ("cron",),
    "uid": ("user",),
}
WITHOUT_EFFECT = frozenset(
    {
        *("automation", "combine_logs", "deep_monitoring", "disable_trace", "event_loop_inspector"),
        *("execute_command", "force", "merge_logs", "namespace", "pmx", "time", "trace"),
        *("treekill", "username", "v8", "vizion", "windowsHide", "write", "log_date_format"),
        *("log_type", "source_map_support"),
        *("min_uptime", "kill_retry_time", "watch_delay", "watch_options", "ignore_watch"),
    }
)  # fmt: skip
"""Settings of PM2 itself, or of one that has its own comment, such as `watch`."""
WITHOUT_EQUAL = {
    "watch": "list file patterns under `watch`, and start with `otp run --watch`",
    "wait_ready": "`process.send('ready')` is ignored: add `ready:` if later children must wait",
    "listen_timeout": "set `timeout` under `ready:` instead",
    "max_restarts": "after too many restarts, otp pauses for `give_up`, then tries again",
    "shutdown_with_message": "the program receives SIGINT instead of the message 'shutdown'",
}
"""What to do instead. Other settings are said to have no equivalent."""
CLUSTER = Path(__file__).with_name("cluster.js").read_text()
"""A program for node that runs the processes of an app in cluster mode."""
INSTANCE = "NODE_APP_INSTANCE"
"""The variable with the number of a process."""
STABLE_MILLISECONDS = 1000
"""Default of `min_uptime`."""
KILL_MILLISECONDS = 5000
"""How long a child of otp has to exit, if the app has no `kill_timeout`."""
CHANNEL = ["--import", "data:text/javascript,process.send||=()=>true"]
"""Options for node 18.18 and later: `process.send` exists, and does nothing."""
FILES_MAX = 2_000
"""Limit for the files in which `process.send` is looked for."""
_EVALUATE = """\
const write = console.log; console.log = console.info = console.error;
const done = value => { write("\\0" + JSON.stringify(value)); process.exit(0); };
const [kind, source] = process.argv.slice(1);
if (kind == "text") done((0, eval)("(" + source + "\\n)"));
else import(require("url").pathToFileURL(source)).then(module => done(module.default ?? module))
  .catch(error => { console.error(error); process.exit(1); });
"""


def evaluate(kind: str, source: str) -> Any:
    """Evaluates JavaScript with node: the "text" of an object, or the "file" that exports one.

    Raises ValueError.
    """
    node = shutil.which("node")
    if node is None:
        text = (
            "this file is JavaScript, but Node.js is not installed here. On a "
            "machine with Node.js, run"
        )
        convert = "node -p \"JSON.stringify(require('./ecosystem.config.js'))\" > ecosystem.json"
        raise ValueError(f"{text} `{convert}`, and import that file")
    try:
        done = subprocess.run(
            [node, "-e", _EVALUATE, "--", kind, source],
            stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False,
            timeout=EVALUATION_SECONDS,
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        raise ValueError(f"Node.js did not evaluate it within {EVALUATION_SECONDS:g} s") from None
    if done.returncode or "\0" not in done.stdout:
        lines = [line.strip() for line in done.stderr.splitlines() if "Error" in line]
        place = re.search(rf"{re.escape(source)}:(\d+)", done.stderr) if kind == "file" else None
        where = f"line {place[1]}: " if place else ""
        raise ValueError(f"{where}{(lines or ['the file does not export an object'])[0]}")
    try:
        return json.loads(done.stdout.rpartition("\0")[2])
    except ValueError:
        raise ValueError("it does not export an object with `apps`") from None


def read_json(text: str) -> Any:
    """Reads JSON. As in PM2, it may have comments, if node is installed. Raises ValueError."""
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        if shutil.which("node") is not None:
            try:
                return evaluate("text", text)
            except ValueError:
                pass
        raise ValueError(f"line {error.lineno}, column {error.colno}: {error.msg}") from None


class Project:
    """The files of the apps, relative to the folder of the configuration."""

    def __init__(self, folder: str) -> None:
        self._folder = folder

    def is_binary(self, *path: str) -> bool | None:
        """Whether a file is a program. None: there is no such file."""
        try:
            with open(os.path.join(self._folder, *path), "rb") as stream:
                return b"\0" in stream.read(512)
        except OSError:
            return None

    def sends_messages(self, cwd: str) -> bool:
        """Whether a file of the project, without its libraries, calls `process.send`."""
        number = 0
        for folder, folders, names in os.walk(os.path.join(self._folder, cwd)):
            folders[:] = [one for one in folders if one != "node_modules" and one[0] != "."]
            for name in names:
                if not name.endswith((".js", ".cjs", ".mjs")):
                    continue
                number += 1
                if number > FILES_MAX:
                    return True  # without need, it does no harm
                with contextlib.suppress(OSError):
                    if b"process.send" in Path(folder, name).read_bytes():
                        return True
        return False


def from_pm2(configuration: Any, env: str = "", project: Project | None = None) -> Imported:
    """Converts each app to a child.

    `env` chooses `env_production` and the like. Without a `project`, its files are unknown. Raises
    ValueError.
    """
    apps, others = configuration, []
    if isinstance(configuration, dict):
        apps = configuration.get("apps", configuration.get("pm2", configuration))
        others = [key for key in configuration if key in ("deploy", "static")]
    if apps is configuration and isinstance(apps, dict) and not {"script", *SCRIPTS} & apps.keys():
        raise ValueError("no `apps`")
    apps = apps if isinstance(apps, list) else [apps]
    imported = Imported(Block({"id": "pm2", **RESTARTS}, [NOTE], []))
    assert imported.root.children is not None
    ids, started = Ids(), 0
    for number, app in enumerate(apps, 1):
        if not isinstance(app, dict):
            raise ValueError(f"app {number} is not an object with `name` and `script`")
        converted = _App(app, env, project, ids, imported, started)
        imported.root.children += converted.convert()
        started += converted.instances
    if not imported.root.children:
        raise ValueError("`apps` is empty")
    at_once(imported.root)
    for key in others:
        imported.warn(f"{key}:", "has no equivalent in otp", imported.root)
    return imported


def words(value: Any) -> list[str]:
    """Arguments, which are a list or a line with quotes."""
    if isinstance(value, list):
        return [text(one) for one in value]
    found = re.findall(r"""[^\s"'=]+="[^"]*"|[^\s"'=]+='[^']*'|"[^"]*"|'[^']*'|\S+""", text(value))
    return [one[1:-1] if one[0] in "\"'" and one[0] == one[-1] else one for one in found]


def text(value: Any) -> str:
    """A value as JavaScript writes it into the environment."""
    if isinstance(value, str):
        return value
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


class _App:
    """Converts one entry of `apps`."""

    def __init__(
        self,
        app: Mapping[str, Any],
        env: str,
        project: Project | None,
        ids: Ids,
        imported: Imported,
        first_id: int,
    ) -> None:
        self._first_id, self.instances = first_id, 1
        other = {old: name for name, names in ALIASES.items() for old in names}
        # A setting that is off has no effect, whatever it is. 0 is not off.
        self._app = {
            other.get(key, key): value
            for key, value in app.items()
            if value is not None and value is not False and value not in ("", [])
        }
        self._autorestart = app.get("autorestart") not in (False, "false")
        self._starts = app.get("autostart") is not False
        self._stops_tree = app.get("treekill") is not False
        self._env_name, self._project, self._imported = env, project, imported
        script = text(self._app.get("script", ""))
        self._name = text(app.get("name") or os.path.splitext(os.path.basename(script))[0])
        self._where = f"{self._name or 'an app'}:"
        self._block = Block({"id": ids.make(self._name)})
        self._ids, self._is_cluster = ids, False

    def _warn(self, message: str) -> None:
        self._imported.warn(self._where, message, self._block)

    def _number(self, key: str, default: int = 0) -> int:
        try:
            return int(self._app.get(key, default))
        except TypeError, ValueError, OverflowError:
            self._warn(f"{key} is {self._app[key]!r}, which is not a number: ignored")
            return default

    def convert(self) -> list[Block]:
        app, fields = self._app, self._block.fields
        if not isinstance(app.get("script"), str):
            fields["command"] = []
            self._block.commented_out = True
            self._warn("commented out: it has no `script`")
            return [self._block]
        command, instances = self._command()
        fields["command"] = [
            Script(literal(word)) if isinstance(word, Script) else literal(word) for word in command
        ]
        fields["cwd"] = literal(text(app.get("cwd", ".")))
        if "uid" in app or "gid" in app:
            group = f":{text(app['gid'])}" if "gid" in app else ""
            fields["user"] = f"{text(app.get('uid', os.getuid()))}{group}"
            fields["inherit_env"] = True
        if instances > 1:
            fields["replicas"] = instances
        if env := self._env(command, instances):
            fields["env"] = env
        if "stop_exit_codes" in app and self._autorestart:
            fields |= {"restart": "transient", "success_codes": self._stop_exit_codes()}
        elif not self._autorestart:
            fields["restart"] = "never"
        if not self._is_cluster:  # CLUSTER restarts the processes, and limits their memory
            self._add_restarts()
        fields["stop_signal"] = "SIGINT"
        if self._stops_tree or self._is_cluster:
            fields["stop_group"] = True
        if self._is_cluster:
            fields["reload_signal"] = "SIGUSR2"
        if "kill_timeout" in app:
            fields["shutdown"] = f"{max(self._number('kill_timeout'), 1)}ms"
        if not self._starts:
            fields["autostart"] = False
        self._add_logs()
        for key in app:
            if self._is_cluster and key in ("wait_ready", "listen_timeout"):
                continue
            if key in WITHOUT_EQUAL:
                self._warn(f"{key}: {WITHOUT_EQUAL[key].format(id=fields['id'])}")
            elif key not in WITHOUT_EFFECT and key not in _CONVERTED and key[:4] != "env_":
                self._warn(f"{key}: has no equivalent in otp")
        return [self._block, *self._cron()]

    def _command(self) -> tuple[list[str], int]:
        """The program with its arguments, and the number of replicas."""
        app = self._app
        script, arguments = app["script"], words(app.get("args", ""))
        options = words(app.get("interpreter_args", ""))
        interpreter = text(app.get("interpreter", ""))
        if " " in script:  # a command line; PM2 ignores `args` then
            stdin = OPEN_STDIN if WATCH.search(script) else ""
            return ["bash", "-c", f"{stdin}{script}"], self._instances()
        if not interpreter:
            interpreter = INTERPRETERS.get(os.path.splitext(script)[1], "")
        cwd = text(app.get("cwd", ""))
        is_binary = self._project and self._project.is_binary(cwd, script)
        if self._project and is_binary is None and not shutil.which(script):
            self._warn(f"script: there is no file {os.path.join(cwd, script)}")
        if not interpreter:
            interpreter = "node" if is_binary is False else "none"
            if is_binary and "/" not in script:
                script = f"./{script}"
        if interpreter == "none":
            return with_stdin([script, *arguments]), self._instances()
        if interpreter == "python" and self._project and not shutil.which(interpreter):
            interpreter = "python3"
        if "@" in interpreter:
            self._warn(f"interpreter: enter the path of {interpreter}")
            interpreter = interpreter.partition("@")[0]
        is_node = os.path.basename(interpreter) == "node"
        count = self._instances()
        # PM2 forks a node app only if it has no `instances`, so 1 is a cluster, too.
        mode = text(app.get("exec_mode", "cluster" if "instances" in app else "fork"))
        if not (is_node and mode.startswith("cluster")):
            if is_node and self._project and self._project.sends_messages(cwd):
                self._block.comments.append(
                    "PM2 provides `process.send` to every app, and this command does the same:"
                )
                options = [*CHANNEL, *options]
            return [interpreter, *options, script, *arguments], count
        self._is_cluster = True
        program = Script(f"const app = {json.dumps(self._cluster(count))};\n{CLUSTER}")
        return [interpreter, *options, "-e", program, "--", script, *arguments], 1

    def _cluster(self, count: int) -> dict[str, Any]:
        """The settings of CLUSTER, which starts and stops the processes itself."""
        app, cwd = self._app, text(self._app.get("cwd", ""))
        settings = {
            "instances": count,
            "instance_var": text(app.get("instance_var", INSTANCE)),
            "increment_var": text(app.get("increment_var", "")),
            "first_id": self._first_id,
            # Not that of the launcher: after a deployment, a link can lead to another folder.
            "cwd": cwd if cwd.startswith("/") else "",
            "max_memory": self._memory_max(),
            "min_uptime": self._min_uptime(),
            "restart_delay": self._number("restart_delay"),
            "wait_ready": "wait_ready" in app,
            "listen_timeout": self._number("listen_timeout"),
            "kill_timeout": max(self._number("kill_timeout", KILL_MILLISECONDS), 1),
        }
        settings = {key: value for key, value in settings.items() if value}
        return settings | {"last_codes": self._stop_exit_codes() if self._autorestart else "all"}

    def _instances(self) -> int:
        """The number of processes. 0 and "max" mean one for each CPU, -1 one less."""
        if self._app.get("instances") == "max":
            self._app["instances"] = 0
        count = self._number("instances", 1)
        self.instances = count if count > 0 else max((os.cpu_count() or 1) + count, 1)
        return self.instances

    def _env(self, command: list[str], instances: int) -> dict[str, str]:
        app, env = self._app, {}
        chosen = f"env_{self._env_name}"
        if self._env_name and chosen not in app:
            self._warn(f"{chosen} is missing: only `env` is used")
        for key in ("env", chosen):
            if isinstance(app.get(key), dict):
                env.update({str(name): text(value) for name, value in app[key].items()})
        others = [key for key in app if key.startswith("env_") and key != chosen]
        if others and not self._env_name:
            self._warn(f"{', '.join(others)}: to use one, run `otp import --env {others[0][4:]}`")
        if "port" in app:
            env["PORT"] = text(app["port"])
        if "python" in os.path.basename(command[0]):
            env.setdefault("PYTHONUNBUFFERED", "1")
        env = {name: literal(value) for name, value in env.items()}
        env.setdefault("name", literal(self._name))
        if not self._is_cluster:
            number = "{replica}" if instances > 1 else "0"
            env[text(app.get("instance_var", INSTANCE))] = number
            if ids := _counted(str(self._first_id), instances):
                env["pm_id"] = ids
            else:
                self._warn(f"pm_id is missing: use {text(app.get('instance_var', INSTANCE))}")
        if (name := text(app.get("increment_var", ""))) and instances > 1:
            if values := _counted(env.get(name, "0"), instances):
                env[name] = values
            else:
                self._warn(
                    f"increment_var: all replicas get the same {name}; use `{{replica}}` "
                    "in its value"
                )
        return env

    def _add_restarts(self) -> None:
        app, fields = self._app, self._block.fields
        if "exp_backoff_restart_delay" in app:
            first = f"{self._number('exp_backoff_restart_delay')}ms"
            fields["backoff"] = {"initial": first, "factor": 1.5, "max": "15s"}
            fields["backoff"]["stable_after"] = "30s"
        elif "restart_delay" in app:
            delay = f"{self._number('restart_delay')}ms"
            fields["backoff"] = {"initial": delay, "factor": 1, "max": delay, "jitter": 0}
        elif (uptime := self._min_uptime()) != STABLE_MILLISECONDS:
            fields["backoff"] = backoff(f"{uptime}ms")
        if size := self._memory_max():
            fields["memory_max"] = size

    def _stop_exit_codes(self) -> list[int]:
        codes = self._app.get("stop_exit_codes", [])
        texts = map(str, codes if isinstance(codes, list) else [codes])
        return [int(one) for one in texts if re.fullmatch("[0-9]+", one)]

    def _min_uptime(self) -> int:
        """The milliseconds after which PM2 takes an app for stable."""
        given = text(self._app.get("min_uptime", STABLE_MILLISECONDS))
        matched = re.fullmatch(r"([1-9]\d{0,8})([hms]?)", given, re.ASCII)
        if matched is None:
            self._warn(f"min_uptime is {given!r}, which is not a time: ignored")
            return STABLE_MILLISECONDS
        return int(matched[1]) * {"": 1, "s": 1_000, "m": 60_000, "h": 3_600_000}[matched[2]]

    def _memory_max(self) -> int:
        """The limit of each process in bytes. 0: none."""
        given = text(self._app.get("max_memory_restart", 0))
        matched = re.fullmatch(r"(\d{1,15})([KMG]?)", given.strip().upper(), re.ASCII)
        if matched is None:
            self._warn(f"max_memory_restart is {given!r}, which is not a size: ignored")
            return 0
        return int(matched[1]) << {"": 0, "K": 10, "M": 20, "G": 30}[matched[2]]

    def _add_logs(self) -> None:
        """otp writes both streams to one file."""
        app = self._app
        values = [app.get(key) for key in ("log_file", "out_file", "error_file")]
        cwd = text(app.get("cwd", ""))
        files = [
            file if file.startswith("~/") else os.path.normpath(os.path.join(cwd, file))
            for file in values
            if isinstance(file, str) and file not in _NO_FILE
        ]
        if self._block.fields.get("replicas") and "merge_logs" not in app:
            # PM2 puts the number of the process before `.log`.
            files = [re.sub(r"\.log$", "-{replica}.log", file) for file in files]
        if not files:
            # PM2 has a folder for all logs, which are there after `pm2 kill`, too.
            logs = self._imported.root.fields.setdefault("node", {}).setdefault("logs", {})
            logs |= {"dir": "logs", "format": "text", "max_bytes": LOG_BYTES}
        else:
            log_file(self._imported, self._where, self._block, [*map(literal, files)])

    def _cron(self) -> list[Block]:
        """A job with `cron_restart` has a schedule. A service gets a child that restarts it."""
        fields, schedule = self._block.fields, text(self._app.get("cron_restart", "0")).strip()
        if schedule == "0":
            return []
        parts = schedule.split()
        if len(parts) == 6:
            if parts[0] != "0":
                self._warn(f"cron_restart: {schedule}: otp schedules do not support seconds")
            schedule = " ".join(parts[1:])
        if not self._autorestart:
            self._block.comments.append("PM2 also ran this once at startup.")
            fields.pop("restart")
            fields["schedule"] = schedule
            return []
        name = f"{fields['id']}-restart"
        command = ["otp", "restart", fields["id"]]
        comment = f"cron_restart of {fields['id']}:"
        return [
            Block({"id": self._ids.make(name), "command": command, "schedule": schedule}, [comment])
        ]


def _counted(first: str, count: int) -> str:
    """Returns a text that counts up from `first` for each replica. Empty if there is none."""
    if count == 1:
        return first
    if first.isdecimal() and first[-1] == "0" and count <= 10:
        return f"{first[:-1]}{{replica}}"
    return ""


_NO_FILE = ("/dev/null", "NULL")
_CONVERTED = frozenset(
    {
        *("args", "autorestart", "autostart", "cron_restart", "cwd", "env", "error_file"),
        *("exec_mode", "exp_backoff_restart_delay", "gid", "increment_var", "instance_var"),
        *("instances", "interpreter", "interpreter_args", "kill_timeout", "log_file"),
        *("max_memory_restart", "name", "out_file", "port", "restart_delay", "script"),
        *("stop_exit_codes", "uid"),
    }
)  # fmt: skip
