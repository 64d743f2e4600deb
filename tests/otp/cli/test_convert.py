from __future__ import annotations

import json
from pathlib import Path

import pytest

from otp.spec.loader import loads
from tests.otp.programs import Command, is_one_line


@pytest.mark.long
def test_the_schema_is_json(otp_main: Command) -> None:
    done = otp_main("schema")
    assert json.loads(done.stdout)["$schema"].startswith("https://json-schema.org/draft/2020-12/")
    assert json.loads(otp_main("schema", "--json").stdout) == json.loads(done.stdout)


def test_an_imported_procfile_passes_the_check(otp_main: Command, project: Path) -> None:
    (project / "Procfile").write_text("web: run -p $PORT\nnonsense\n")
    done = otp_main("import", "Procfile")
    assert (done.returncode, done.stderr.count("\n")) == (0, 1)
    (project / "tree.yaml").write_text(done.stdout)
    assert otp_main("check", "tree.yaml").stdout == "ok: 1 child\n"
    found = json.loads(otp_main("import", "Procfile", "--json").stdout)
    assert found["yaml"] == done.stdout
    assert (len(found["warnings"]), found["problems"]) == (1, [])


@pytest.mark.parametrize(
    ("folder", "name"), [("blog", "blog"), ("Ann's shop (2)", "Ann-s-shop-2"), ("日本", "procfile")]
)
def test_a_tree_and_its_node_have_the_name_of_the_folder(
    folder: str, name: str, otp_main: Command, project: Path
) -> None:
    """Then, several projects of a user can run together."""
    (project / folder).mkdir()
    (project / folder / "Procfile").write_text("web: x\n")
    tree = loads(otp_main("import", f"{folder}/Procfile").stdout, imports=False)
    assert tree.node is not None
    assert (tree.id, tree.node.name) == (name, name)


def test_a_child_with_the_id_of_the_root_gets_a_warning_but_no_comment(
    otp_main: Command, project: Path
) -> None:
    for folder in ("gitea", "forge"):
        (project / folder).mkdir()
        (project / folder / "Procfile").write_text("db: x\ngitea: y\n")
    clash = otp_main("import", "gitea/Procfile")
    plain = otp_main("import", "forge/Procfile")

    assert clash.returncode == 0
    assert "`otp restart gitea`" in clash.stderr and "gitea/gitea" in clash.stderr
    assert "gitea/gitea" not in plain.stderr
    assert clash.stdout == plain.stdout.replace("forge", "gitea")


def test_supervisord_conf_with_include(otp_main: Command, project: Path) -> None:
    (project / "more").mkdir()
    (project / "more" / "b.conf").write_text("[program:b]\ncommand=b\n")
    conf = project / "supervisord.conf"
    conf.write_text("[program:a]\ncommand=a %(ENV_X)s\n[include]\nfiles=%(here)s/more/*.conf\n")
    done = otp_main("import", "supervisord.conf")
    assert (done.returncode, done.stderr) == (0, "")
    assert '{split: "a ${X}"}' in done.stdout
    assert "- id: b" in done.stdout


def test_problems_of_the_result(otp_main: Command, project: Path) -> None:
    conf = project / "s.conf"
    conf.write_text("[program:a]\ncommand=a\nstopsignal=NOPE\n")
    done = otp_main("import", "s.conf")
    assert (done.returncode, ": 'SIGNOPE' is not a signal" in done.stderr) == (
        1,
        True,
    )


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        ("no.conf", 1, "No such file or directory: 'no.conf'"),
        ("empty --format procfile", 1, "empty: no line has the form `name: command`"),
        ("empty --format supervisord", 1, "empty: no [program:..] section"),
        ("empty", 1, "empty: unknown format: this is not a Procfile, supervisord.conf, circus.ini"),
        ("binary", 1, "binary: line 2 is not UTF-8 text"),
        ("web --env x", 1, "web: --env only applies to PM2 files, but this is a procfile file"),
        ("empty --format toml", 2, "argument --format: invalid choice: 'toml'"),
    ],
)
def test_import_errors(
    arguments: str, code: int, message: str, otp_main: Command, project: Path
) -> None:
    (project / "empty").touch()
    (project / "web").write_text("web: x")
    (project / "binary").write_bytes(b"a\n\xff\xfe")
    is_one_line(otp_main("import", *arguments.split()), code, message)


def test_a_deeply_nested_file_is_refused(
    otp_main: Command, project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (project / "ecosystem.json").write_text('{"apps":' + "[" * 500_000)
    is_one_line(otp_main("import", "ecosystem.json"), 1, "nested too deeply")

    # Aliases can nest YAML as deeply, but such a file takes seconds to parse.
    def too_deep(*_: object) -> None:
        raise RecursionError

    monkeypatch.setattr("otp.cli.importers.process_compose.read", too_deep)
    (project / "process-compose.yaml").write_text("processes:\n  web: {command: x}\n")
    is_one_line(otp_main("import", "process-compose.yaml"), 1, "nested too deeply")


@pytest.mark.parametrize(
    ("name", "text", "id"),
    [
        ("Procfile.dev", "web: x", "web"),
        ("processes", "# all\nweb: x\nworker: y", "web"),
        ("a.conf", "; all\n[program:p]\ncommand=x", "p"),
        ("a.ini", "[circus]\n[watcher:w]\ncmd = x", "w"),
        ("ecosystem.json", '{"apps": [{"name": "a", "script": "a.js"}]}', "a"),
        ("ecosystem.yml", "apps:\n  - {name: a, script: a.js}", "a"),
        ("compose.yaml", "version: '0.5'\nprocesses:\n  p: {command: x}", "p"),
    ],
)
def test_formats_are_known_by_name_or_content(
    name: str, text: str, id: str, otp_main: Command, project: Path
) -> None:
    """Also with the byte order mark and the line ends of Windows."""
    (project / "a.js").touch()
    (project / name).write_bytes(b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode())
    done = otp_main("import", name)
    assert (done.returncode, done.stderr) == (0, "")
    assert f"  - id: {id}\n" in done.stdout


def test_circus_ini_with_include(otp_main: Command, project: Path) -> None:
    (project / "b.ini").write_text("[watcher:b]\ncmd = b\n")
    (project / "circus.ini").write_text("[circus]\ninclude = b.ini no.ini\n")
    done = otp_main("import", "circus.ini")
    assert "- id: b" in done.stdout
    assert done.stderr == "otp import: [circus] include: no file matches no.ini\n"


def test_the_tree_says_that_slow_failures_get_no_pause(otp_main, project):
    (project / "s.conf").write_text("[program:a]\ncommand=a\n")
    assert "# A program that runs for `stable_after` before" in otp_main("import", "s.conf").stdout


@pytest.mark.parametrize("text", ["[Service]\nExecStart=x\n", "services:\n  web: {image: x}\n"])
def test_units_and_compose_files_are_sent_to_the_guide(text, otp_main, project):
    (project / "file").write_text(text)
    is_one_line(otp_main("import", "file"), 1, "Coming from other tools")
