"""Which trees may have a `stop_command`."""

import pytest

import otp
from otp.spec.tree_warnings import missing_programs_and_folders

DB = "command: [sh], stop_command: [./missing, 1]"
FIRST = "update: {order: start_first}"


def load(child, above=""):
    return otp.loads(f"id: shop\n{above}\nchildren: [{{id: db, {child}}}]")


@pytest.mark.parametrize(
    ("child", "above", "problem"),
    [
        (f"{DB}, {FIRST}", "", "start_first` of 'db'"),
        (DB, FIRST, "start_first` of 'shop'"),
        (f"{DB}, socket: '127.0.0.1:80'", "", "the default with `socket`"),
        ("start: 'tempfile:gettempdir', stop_command: [x]", "", "only applies to a program"),
        ("command: [sh], stop_command: []", "", "the program is missing"),
        ("command: [sh], stop_command: docker stop db", "", "use [docker, stop, db]"),
    ],
)
def test_a_wrong_use_gets_one_error(child, above, problem):
    with pytest.raises(otp.SpecError) as error:
        load(child, above)
    (found,) = error.value.problems
    assert problem in found.message


@pytest.mark.parametrize("field", ["update: {order: stop_first}", "singleton: true"])
def test_a_socket_is_fine_if_the_child_stops_first(field):
    (child,) = load(f"{DB}, socket: '127.0.0.1:80', {field}").children
    assert child.stop_command == ("./missing", "1")


def test_a_missing_program_is_a_warning():
    assert [problem.path for problem in missing_programs_and_folders(load(DB))] == [
        "shop/db.stop_command"
    ]
