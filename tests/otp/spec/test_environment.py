from __future__ import annotations

import grp
import os
import pwd
from pathlib import Path
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

import otp
from otp.client.control import previous_release
from otp.core.tree import EnvFile, ProcessLimits, UserIds, WireChild
from otp.spec import encode
from otp.spec.environment import ENV_FILE_BYTES_MAX, EnvFileError, complete, find, parse, read
from otp.spec.tree_warnings import kept_references

FILE = r"""
# a comment
   # and one further right
PORT=8080
export HOST = example.org   # the host
EMPTY=
ONLY= # a comment
HASH=a#b
URL=http://x/?a=b#c
DOUBLE="two words\n\"quoted\" \$5 \\ \d"   # a comment
SINGLE='as $it \n is'
SPACES=two words
LAST=1
LAST=2
"""


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_each_kind_of_line_end(end: str) -> None:
    assert parse(f"A=1{end}B=2{end}", "f") == {"A": "1", "B": "2"}


def test_valid_lines() -> None:
    assert parse(FILE, "f") == {
        "PORT": "8080",
        "HOST": "example.org",
        "EMPTY": "",
        "ONLY": "",
        "HASH": "a#b",
        "URL": "http://x/?a=b#c",
        "DOUBLE": 'two words\n"quoted" $5 \\ \\d',
        "SINGLE": "as $it \\n is",
        "SPACES": "two words",
        "LAST": "2",
    }


def test_a_value_in_quotes_can_have_several_lines() -> None:
    text = 'KEY="-----BEGIN-----\r\nabc \r\n-----END-----" # a key\r\nB=\'1\n\n2\'\nC="a\\\nb"\nD=4'
    assert parse(text, "f") == {
        "KEY": "-----BEGIN-----\nabc \n-----END-----",
        "B": "1\n\n2",
        "C": "ab",
        "D": "4",
    }


def test_an_env_file_is_read_at_each_start(tmp_path: Path) -> None:
    file = tmp_path / "web.env"
    file.write_text("A=old\nB=old\nHOME=/srv")
    limits = ProcessLimits(UserIds(7, 7, (), "web", "/home/web"))
    child = WireChild(
        "a", env={"B": "own"}, limits=limits, env_file=EnvFile(str(file), read(str(file)))
    )
    login = {"USER": "web", "LOGNAME": "web"}
    assert complete(child, "shop")[0].env == login | {"HOME": "/srv", "A": "old", "B": "own"}
    file.write_text("A=new")
    assert complete(child, "shop")[0].env == login | {"HOME": "/home/web", "A": "new", "B": "own"}
    file.unlink()
    made, problem = complete(child, "shop")
    assert made.env["A"] == "old" and problem.endswith(
        "No such file or directory; using its previous values"
    )


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("A=1\nnonsense", "f:2: this line is not KEY=VALUE"),
        ("1A=1", "f:1: this line is not KEY=VALUE"),
        ("=1", "f:1: this line is not KEY=VALUE"),
        ("A B=1", "f:1: this line is not KEY=VALUE"),
        ("A=\0", "f:1: this line is not KEY=VALUE"),
        ('\nA="x', "f:2: A: the quote is not closed, or text follows it"),
        ("A='x' y", "f:1: A: the quote is not closed, or text follows it"),
    ],
)
def test_an_invalid_line_is_reported(text: str, problem: str) -> None:
    with pytest.raises(EnvFileError) as raised:
        parse(text, "f")
    assert str(raised.value).startswith(problem)


@given(st.text())
def test_any_text_gives_variables_or_one_error(text: str) -> None:
    try:
        found = parse(text, "f")
    except EnvFileError as error:
        assert str(error).startswith("f:")
    else:
        assert all("=" not in name and "\0" not in name + value for name, value in found.items())


def test_a_file_is_read(tmp_path: Path) -> None:
    file = tmp_path / "env"
    file.write_bytes(b"\xef\xbb\xbfA=1\r\nB=2\r\n")
    assert read(str(file)) == {"A": "1", "B": "2"}


def test_an_unreadable_file_is_reported(tmp_path: Path) -> None:
    pipe, big, latin = tmp_path / "pipe", tmp_path / "big", tmp_path / "latin"
    os.mkfifo(pipe)
    big.write_bytes(b"#" * (ENV_FILE_BYTES_MAX + 1))
    latin.write_bytes(b"A=1\nB=\xe4\n")
    for path, problem in [
        (tmp_path / "none", "none cannot be read: No such file or directory"),
        (tmp_path, " cannot be read: it is not a regular file"),
        (pipe, "pipe cannot be read: it is not a regular file"),
        (big, "big cannot be read: it is larger than 262,144 bytes"),
        (latin, "latin:2: this is not UTF-8 text"),
    ]:
        with pytest.raises(EnvFileError) as raised:
            read(str(path))
        assert str(raised.value).endswith(problem)


ROOT = pwd.getpwuid(0)


def test_a_name_or_its_number_is_a_user_with_all_its_groups() -> None:
    groups = tuple(dict.fromkeys((ROOT.pw_gid, *os.getgrouplist("root", ROOT.pw_gid))))
    expected = UserIds(0, ROOT.pw_gid, groups, "root", ROOT.pw_dir)
    assert find("root") == find("0") == expected


def test_a_group_may_be_named() -> None:
    name = grp.getgrgid(1).gr_name
    assert find(f"root:{name}").gid == find("root:1").gid == 1
    assert find("root:1").groups[0] == 1


def test_a_user_number_needs_no_entry_in_the_database() -> None:
    assert find("4000000001") == UserIds(4000000001, 4000000001, (4000000001,))
    assert find("4000000001:7") == UserIds(4000000001, 7, (7,))


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("no-such", "there is no user 'no-such' on this machine"),
        ("no\0such", "there is no user"),
        ("4294967295", "there is no user '4294967295'"),
        ("99999999999", "there is no user"),
        ("²", "there is no user"),
        ("root:no-such", "there is no group 'no-such' on this machine"),
    ],
)
def test_unknown_users_and_groups(text: str, problem: str) -> None:
    with pytest.raises(LookupError, match=problem):
        find(text)


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ('"sqlite:///${DB}.db"', "sqlite:///shop.db"),
        ("${DB}-${DB} # ${UNSET}", "shop-shop"),
        ("${EMPTY:-a}/${EMPTY-b}/${DB:-c}", "a//shop"),
        ("${KEPT}", "${DB}"),
        ("'${DB}${UNSET}'", "${DB}${UNSET}"),
        (r'"\${DB} \\${DB}"', r"${DB} \shop"),
        ("pa$$w$DB${1}${DB", "pa$$w$DB${1}${DB"),
    ],
)
def test_a_reference_stands_for_an_earlier_line(written: str, value: str) -> None:
    assert parse(f"DB=shop\nEMPTY=\nKEPT='${{DB}}'\nA={written}\n", "f")["A"] == value


@pytest.mark.parametrize("value", ["${HOME}/data", "x7${secret}9", "${PORT:-80}"])
def test_any_other_reference_stays_and_a_warning_names_its_line(tmp_path: Path, value: str) -> None:
    file = tmp_path / ".env"
    file.write_text(f"A=1\nB={value}\nC=${{A}}\n")
    children = [otp.ChildSpec(id, command=["true"], env_file=str(file)) for id in "ab"]

    [warning] = map(str, kept_references(otp.Supervisor("r", children)))

    assert read(str(file)) == {"A": "1", "B": value, "C": "1"}
    assert warning.startswith(f"{file}:2: B: its ${{...}} stays as text")


def test_references_cannot_fill_the_memory() -> None:
    with pytest.raises(EnvFileError, match="the references add more than"):
        parse("A=x\n" + "A=${A}${A}\n" * 100, "f")


def test_commands_read_a_file_as_a_node_of_the_previous_release_does(tmp_path: Path) -> None:
    file = tmp_path / ".env"
    file.write_text("A=1\nB=${A}\n")
    tree = encode.tree(
        otp.Supervisor("r", [otp.ChildSpec("a", command=["true"], env_file=str(file))])
    )

    known = previous_release.as_known(Mock(has_inherit_env=False), tree, True)

    assert known.children[0].env_file.values == {"A": "1", "B": "${A}"}
