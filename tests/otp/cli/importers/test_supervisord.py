from __future__ import annotations

import subprocess
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otp.cli.importers.blocks import Imported, to_yaml
from otp.cli.importers.supervisord import Source, from_supervisord, included, parse
from otp.spec.loader import loads
from otp.spec.tree import ChildSpec, Supervisor, paths
from tests.support.errors import raises


def imported(text: str) -> Imported:
    return from_supervisord(parse([Source(text, "/here")]))


def tree(text: str, **environ: str) -> dict[str, ChildSpec | Supervisor]:
    made = loads(to_yaml(imported(text).root), environ=environ, imports=False)
    return dict(paths(made))


def program(*lines: str, **environ: str) -> Any:
    return tree("\n".join(["[program:p]", "command=run it", *lines]), **environ)["p"]


@pytest.mark.parametrize(
    ("line", "field", "value"),
    [
        ("", "command", ("run", "it")),
        ("", "restart", "transient"),
        ("", "shutdown", 10.0),
        ("autorestart=true", "restart", "permanent"),
        ("autorestart=false", "restart", "never"),
        ("autorestart=unexpected ; as ever", "restart", "transient"),
        ("stopwaitsecs=3", "shutdown", 3.0),
        ("stopsignal=QUIT", "stop_signal", "SIGQUIT"),
        ("stopsignal=SIGINT", "stop_signal", "SIGINT"),
        ("stopasgroup=true", "stop_group", True),
        ("exitcodes=0,2", "success_codes", (0, 2)),
        ("directory=%(here)s/x", "cwd", "/here/x"),
        ("user=nobody", "user", "nobody"),
        ("user=nobody", "inherit_env", True),
        ("umask=022", "umask", "022"),
        ("environment=A=1,B=\"x,y\",C='z'", "env", {"A": "1", "B": "x,y", "C": "z"}),
        ("environment=H=\"%(ENV_HOME)s/%(program_name)s\"", "env", {"H": "/root/p"}),
        ("environment=A=\"${NOT}\"", "env", {"A": "${NOT}"}),
        ("environment=A=\"a\\\\b\",B='c\\d'", "env", {"A": r"a\\b", "B": r"c\d"}),
        ("environment=A=a/b:c-e+(g),B=%(ENV_HOME)s/x", "env", {"A": "a/b:c-e+(g)", "B": "/root/x"}),
        ("stopsignal=15", "stop_signal", "SIGTERM"),
        ("stopsignal=2", "stop_signal", "SIGINT"),
        ("stopwaitsecs=0", "shutdown", 1.0),
    ],
)  # fmt: skip
def test_an_option(line: str, field: str, value: object) -> None:
    assert getattr(program(line, HOME="/root"), field) == value


def test_variables_of_environment_are_expanded() -> None:
    """The values are those that `supervisor.options.ServerOptions` reads from the same file."""
    found = tree(
        '[supervisord]\nenvironment=BASE="/srv/x"\n'
        "[program:z]\ncommand=run %(ENV_BASE)s %(ENV_OWN)s %(ENV_WORDS)s %(ENV_HOME)s\n"
        'environment=OWN="%(ENV_BASE)s/y",WORDS="50%% off"\ndirectory=%(ENV_OWN)s\n',
        HOME="/root",
    )["z"]
    assert isinstance(found, ChildSpec)
    assert found.command == ("run", "/srv/x", "/srv/x/y", "50%", "off", "/root")
    assert found.cwd == "/srv/x/y"
    assert found.env == {"BASE": "/srv/x", "OWN": "/srv/x/y", "WORDS": "50% off"}


@pytest.mark.parametrize(
    ("line", "value", "words"),
    [
        ("run %(ENV_X)s end", "mail  default", ["run", "mail", "default", "end"]),
        ("run %(ENV_X)s end", "", ["run", "end"]),
        ("run %(ENV_X)s", "* a$b&c ${Y} #d", ["run", "*", "a$b&c", "${Y}", "#d"]),
        ("run %(ENV_X)s", r"""-n "a b" c\ d ''""", ["run", "-n", "a b", "c d", ""]),
        ("run $%(ENV_X)s", "5 each", ["run", "$5", "each"]),
        ("run \"$%(ENV_X)s\" 'at $%(ENV_X)s'", "5 each", ["run", "$5 each", "at $5 each"]),
        ("run -q=%(ENV_X)s,z", "a b", ["run", "-q=a", "b,z"]),
        ("%(ENV_X)s ${Y}", "nice run", ["nice", "run", "${Y}"]),
        ("run \"%(ENV_X)s\" '%(ENV_X)s'", "a b", ["run", "a b", "a b"]),
        ("run \"%(ENV_X)s\" %(ENV_X)s", "a b", ["run", "a b", "a", "b"]),
    ],
)  # fmt: skip
def test_a_command_is_split_after_its_variables_are_replaced(line, value, words) -> None:
    """The words are those that `get_execv_args` of supervisord 4.2.5 returns."""
    assert tree(f"[program:p]\ncommand={line}\n", X=value)["p"].command == tuple(words)


def test_a_watcher_keeps_its_stdin_and_its_words() -> None:
    command = tree("[program:p]\ncommand=echo --watch %(ENV_X)s\n", X="'a  b' *")["p"].command
    assert subprocess.check_output(command, text=True) == "--watch a  b *\n"


@pytest.mark.parametrize(
    ("events", "wanted"),
    [("TICK_60", (True, False)), ("PROCESS_STATE", (False, True)), ("TICK_5,EVENT", (True, True))],
)
def test_a_listener_for_ticks_is_a_schedule(events, wanted) -> None:
    text = f"[program:p]\ncommand=x\n[eventlistener:e]\ncommand=y\nevents={events}\n"
    (warning,) = imported(text).warnings
    assert ("`schedule`" in warning, "otp events" in warning) == wanted


def test_here_is_the_folder_of_each_file() -> None:
    sources = [
        Source("[program:a]\ncommand=%(here)s/run\n", "/etc"),
        Source("[program:b]\ncommand=%(here)s/run\n", "/etc/more"),
    ]
    found = loads(to_yaml(from_supervisord(parse(sources)).root), environ={}, imports=False)
    commands = [child.command for child in found.children if isinstance(child, ChildSpec)]
    assert commands == [("/etc/run",), ("/etc/more/run",)]


def test_equal_priorities_start_by_name() -> None:
    """Those of a [group:..] keep the order of `programs=`."""
    names = ("z", "b", "many", "a")
    text = "".join(f"[program:{name}]\ncommand=x\n" for name in names)
    text = text.replace("[program:many]", "[program:many]\nnumprocs=3\nnumprocs_start=99")
    found = list(tree(f"{text}[group:g]\nprograms=z,b"))
    assert found == [
        "a",
        "g",
        "g/z",
        "g/b",
        "many",
        "many/many_100",
        "many/many_101",
        "many/many_99",
    ]


def test_settings_can_have_variables_of_this_shell() -> None:
    text = "[program:p]\ncommand=x\nautostart=%(ENV_START)s\nnumprocs=%(ENV_COUNT)s\n"
    configuration = parse([Source(text, "/here")])
    found = from_supervisord(configuration, {"START": "false", "COUNT": "2"})
    for value in (True, False):
        (group,) = loads(to_yaml(found.root), environ={"START": str(value)}).children
        assert [child.autostart for child in group.children] == [value, value]
    assert found.warnings == [
        "[program:p] numprocs: fixed at 2, its value in this shell; changing COUNT later "
        "has no effect"
    ]
    assert "it is 'yes'" in from_supervisord(configuration, {"START": "yes"}).warnings[1]
    found = from_supervisord(configuration, {})
    assert found.warnings == [
        "[program:p] numprocs: COUNT is not set in this shell; using 1",
        "[program:p] autostart: set START to true or false for otp; in this shell it is not set",
    ]


def test_a_warning_also_stands_in_the_file() -> None:
    found = imported("[program:p]\ncommand=x\nserverurl=AUTO\nnumprocs=2")
    above = to_yaml(found.root).partition("  - id: p\n")[0]
    assert above.endswith("  # serverurl ignored: no equivalent in otp\n")


@pytest.mark.parametrize(
    ("settings", "seconds"),
    [("", None), ("autorestart=false", 1.0), ("autorestart=false\nstartsecs=0", None)],
)
def test_a_failure_within_startsecs_is_always_repeated(
    settings: str, seconds: float | None
) -> None:
    assert tree(f"[program:p]\ncommand=x\n{settings}")["p"].retry_within == seconds


@pytest.mark.parametrize(("autorestart", "daemon"), [("false", True), ("true", False)])
def test_what_a_job_starts_in_the_background_runs_on(autorestart: str, daemon: bool) -> None:
    """The command may be a script that starts a database."""
    found = tree(f"[program:db]\ncommand=start-db\nautorestart={autorestart}")["db"]
    assert found.daemon is daemon


def test_stdin_of_a_watcher_does_not_end() -> None:
    """supervisord gives each program a pipe, otp /dev/null."""
    command = tree("[program:p]\ncommand=sass --watch 'a b'")["p"].command
    assert command == ("bash", "-c", "exec <> <(:); exec sass --watch 'a b'")


def test_a_program_that_was_up_for_startsecs_restarts_at_once() -> None:
    backoff = tree("[program:p]\ncommand=x\nstartsecs=20")["p"].backoff
    assert (backoff.initial, backoff.stable_after) == (1.0, 20.0)
    assert tree("[program:p]\ncommand=x")["p"].backoff is None  # that of its supervisor


def test_processes_of_one_program_are_a_supervisor() -> None:
    found = tree(
        "[program:w]\ncommand=run %(process_num)d %(process_num)02d/%(numprocs)d\n"
        "process_name=%(program_name)s-%(process_num)d\nnumprocs=2\nnumprocs_start=5\n"
    )
    commands = {path: spec.command for path, spec in found.items() if isinstance(spec, ChildSpec)}
    assert commands == {"w/w-5": ("run", "5", "05/2"), "w/w-6": ("run", "6", "06/2")}
    assert isinstance(found["w"], Supervisor)
    assert found["w"].parallel  # all get their signal at once


def test_a_group_stops_at_once_if_otp_can() -> None:
    text = "[program:a]\ncommand=a\n[program:b]\ncommand=b\n{}\n[group:g]\nprograms=a,b"
    groups = [tree(text.format(line))["g"] for line in ("", "stopwaitsecs=3", "numprocs=2")]
    assert [isinstance(one, Supervisor) and one.parallel for one in groups] == [True, True, False]


def test_autostart_is_kept() -> None:
    found = tree("[program:a]\ncommand=a\nautostart=false\n[program:b]\ncommand=b\n")
    assert {path: spec.autostart for path, spec in found.items()} == {"a": False, "b": True}


def test_a_program_without_a_command_is_a_comment_with_all_of_it() -> None:
    found = imported("[program:w]\nnumprocs=2\nuser=nobody\n")
    text = to_yaml(found.root)
    assert text.count("command: []") == text.count("user: nobody") == 2
    assert text.count("no command") == 1
    assert len(found.warnings) == 1
    lines = text.split("children: []\n")[1].splitlines()
    assert all(line.startswith("  # ") for line in lines)


def test_minimums_of_supervisord_lower_no_limit_silently() -> None:
    found = imported("[supervisord]\nminfds=65536\nminprocs=300\n[program:a]\ncommand=a\n")
    assert [child.fields["rlimits"] for child in found.root.children or ()] == [{"nofile": 65536}]
    assert "minprocs ignored" in found.warnings[0]
    assert "minfds is a minimum, but `rlimits` allows each child at most 65536" in found.warnings[1]
    sample = imported("[supervisord]\nminfds=1024\nminprocs=200\n[program:a]\ncommand=a\n")
    assert "rlimits" not in (sample.root.children or [])[0].fields
    assert sample.warnings == []


def test_children_inherit_settings_of_supervisord() -> None:
    found = program(
        "umask=022",
        "[supervisord]",
        "umask=027",
        "directory=/srv",
        'environment=PATH="/opt/bin:%(ENV_PATH)s",DATA="%(here)s/data"',
        PATH="/bin",
    )
    assert (found.cwd, found.umask) == ("/srv", "022")
    assert found.env == {"PATH": "/opt/bin:/bin", "DATA": "/here/data"}


def test_memory_limits_of_memmon() -> None:
    memmon = "[eventlistener:memmon]\ncommand=/bin/memmon -p g:a=200MB -a 1GB -g g=1GB -m x@y\n"
    found = imported(f"{memmon}[program:a]\ncommand=a\n[program:b]\ncommand=b\n")
    assert [child.fields["memory_max"] for child in found.root.children or ()] == ["200M", "1G"]
    assert found.warnings == [
        "[eventlistener:memmon] -g g=1GB ignored: set `memory_max:` for each child",
        "[eventlistener:memmon] -m ignored: no equivalent in otp",
    ]
    loads(to_yaml(found.root), environ={}, imports=False)


@pytest.mark.parametrize(
    ("lines", "logs"),
    [
        (["stdout_logfile=/l/%(program_name)s.log"], ("/l/p.log", 50 * 2**20, 11)),
        (["stdout_logfile=/l", "stdout_logfile_maxbytes=10MB"], ("/l", 10 * 2**20, 11)),
        (["stdout_logfile=/l", "stdout_logfile_backups=2"], ("/l", 50 * 2**20, 3)),
        (["stdout_logfile=/l", "stdout_logfile_maxbytes=0"], ("/l", "infinity", None)),
        (["stderr_logfile=/e", "stderr_logfile_backups=0"], ("/e", 50 * 2**20, 1)),
        (["stderr_logfile=/e", "redirect_stderr=true"], None),
        (["stdout_logfile=AUTO"], None),
        (["stdout_logfile=/dev/stdout", "stdout_logfile_maxbytes=0"], None),
    ],
)
def test_log_files(lines: list[str], logs: tuple[str, int | str, int | None] | None) -> None:
    found = program(*lines).logs
    assert (found and (found.file, found.max_bytes, found.files)) == logs


def test_two_log_files_become_one() -> None:
    found = imported("[program:p]\ncommand=x\nstdout_logfile=/o\nstderr_logfile=/e")
    assert found.warnings == ["[program:p] /e: will not be written; all output goes to /o"]
    assert found.root.fields["node"] == {"logs": {"format": "text"}}


def test_a_program_knows_its_group() -> None:
    text = "[program:a]\ncommand=x %(group_name)s\n[program:b]\ncommand=x %(group_name)s\n"
    found = tree(f"{text}[group:g]\nprograms=a")
    commands = [found[path].command for path in ("g/a", "b")]  # type: ignore[union-attr]
    assert commands == [("x", "g"), ("x", "b")]


def test_groups_and_priorities_are_the_order() -> None:
    found = tree(
        "[program:late]\ncommand=a\n[program:b]\ncommand=b\n[program:c]\ncommand=c\npriority=1\n"
        "[program:first]\ncommand=d\npriority=1\n[group:g]\nprograms=b,c\npriority=2\n"
        "[supervisord]\nenvironment=ALL=1\n"
    )
    assert list(found) == ["first", "g", "g/c", "g/b", "late"]
    assert found["g/b"].env == {"ALL": "1"}  # type: ignore[union-attr]


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("[program:p]\nuser=x", "commented out: no command"),
        ("[program:p]\ncommand=x\nserverurl=AUTO", "serverurl ignored"),
        ("[program:p]\ncommand=x\nstartretries=5", "startretries ignored"),
        ("[program:p]\ncommand=x\nexitcodes=0,ok", "exitcodes: '0,ok' is not a list of numbers"),
        ("[program:p]\ncommand=x\n[inet_http_server]", "[inet_http_server] ignored"),
        ("[program:p]\ncommand=x %(nope)s", "command contains an unknown expansion"),
        ("[program:p]\ncommand=x 'y", "command: No closing quotation"),
        ("[program:p]\ncommand=x\nnumprocs=many", "numprocs is not a whole number; using 1"),
        ("[program:p]\ncommand=x\nnumprocs=99999", "numprocs is 99999, the limit is 1000"),
        ("[program:p]\ncommand=x\nenvironment=A", "environment: 'A' is not KEY=value"),
        ("[program:p]\ncommand=x\n[group:g]\nprograms=q", "[group:g] unknown program q"),
        ("[program:p]\ncommand=x\n[eventlistener:e]\ncommand=y", "[eventlistener:e] ignored"),
        ("[program:p]\ncommand=x\n[supervisord]\nuser=u", "[supervisord] user: run `otp run` as"),
    ],
)
def test_warnings(text: str, warning: str) -> None:
    found = imported(text)
    assert [one for one in found.warnings if warning in one], found.warnings
    loads(to_yaml(found.root), environ={}, imports=False)


@pytest.mark.parametrize("text", ["root:secret:1", "[program:p]\nsecret"])
def test_a_syntax_error_does_not_quote_an_included_file(text: str) -> None:
    with pytest.raises(ValueError, match=r"^line [12] is neither a \[section\] nor `key = value`$"):
        parse([Source("[program:p]\ncommand=a\n", "/"), Source(text, "/")])


@pytest.mark.parametrize("text", ["", "[supervisord]\n", "no section", "[program:p]\n = x"])
def test_what_is_no_configuration(text: str) -> None:
    with pytest.raises(ValueError, match=r"program|section|error|Source"):
        imported(text)


def test_names_become_ids() -> None:
    assert list(tree("[program:a b/c]\ncommand=x\n[program:a-b-c]\ncommand=y")) == [
        "a-b-c",
        "a-b-c-2",
    ]


def test_patterns_of_further_files() -> None:
    text = "[include]\nfiles = a/*.conf b.conf %(here)s/c %(ENV_MORE)s/*.ini\n"
    configuration = parse([Source(text, "/here")])
    found = included(configuration, {"MORE": "/more"})
    assert found == ["a/*.conf", "b.conf", "/here/c", "/more/*.ini"]
    with raises(ValueError, "MORE=... otp import"):
        included(configuration, {})


NAMES = st.text(st.characters(exclude_categories=("Cs", "Cc"), exclude_characters="[]%"))
VALUES = st.text(st.characters(exclude_categories=("Cs", "Cc")), max_size=30)


@pytest.mark.long
@given(NAMES, VALUES, VALUES, VALUES)
def test_whatever_is_written_there_is_told_or_passes(
    name: str, command: str, environment: str, folder: str
) -> None:
    text = (
        f"[program:p{name}]\ncommand=x {command}\nenvironment={environment}\ndirectory={folder}\n"
    )
    try:
        found = imported(text)
    except ValueError as error:
        assert str(error)
        return
    loads(to_yaml(found.root), environ=_Any(), imports=False)


class _Any(dict[str, str]):
    def get(self, key: str, default: object = None) -> str:
        return "0"


@pytest.mark.parametrize(
    ("command", "ends_it"),
    [
        ("sh -c 'app && kill -s QUIT $(cat /run/boss.pid)'", True),
        ("sh -c 'app || kill -TERM $PPID'", True),
        ("sh -c 'app || kill -15 1'", True),
        ("sh -c 'app || pkill supervisord'", True),
        ("sh -c 'app || supervisorctl -c s.conf shutdown'", True),
        ("app --pid /run/app.pid --workers 1", False),
        ("sh -c 'kill -1 $(cat /run/app.pid) && sleep 1'", False),
    ],
)
def test_a_command_that_stops_supervisord_is_told_of_essential(command, ends_it):
    found = imported(f"[supervisord]\npidfile=/run/boss.pid\n[program:p]\ncommand={command}\n")
    assert ["`essential: true`" in one for one in found.warnings] == [True] * ends_it
    assert ("`essential: true`" in to_yaml(found.root)) == ends_it
    assert "essential" not in found.root.children[0].fields


@pytest.mark.parametrize(("event", "is_told"), [("PROCESS_STATE_FATAL", True), ("TICK_5", False)])
def test_a_listener_for_exits_is_told_of_essential(event, is_told):
    text = f"[program:p]\ncommand=x\n[eventlistener:e]\ncommand=./end.py\nevents={event}\n"
    (warning,) = imported(text).warnings
    assert ("`essential: true`" in warning) == is_told
