"""The defaults of `production: true`, and other things that operators write in a file."""

import pickle

import msgspec
import pytest

import otp
from otp.client.control.run_options import RunOptions
from otp.core.tree import WireSupervisor, walk
from otp.spec import encode
from otp.spec.replicas import expanded
from otp.spec.restart_limit import RestartLimit
from tests.otp.programs import write

BACKOFF = otp.Backoff(initial=1, max=10)
WAITS = (5, 60, BACKOFF, "wait 10s")
EXITS = (5, 60, BACKOFF, "exit")
OTP = (1, 5, None, "exit")


def shop(children="", root="production: true"):
    return otp.loads(f"id: shop\n{root}\nchildren: [{children}]", imports=False, environ={})


def settings(spec):
    limit = RestartLimit.of(spec)
    return limit.max_restarts, limit.max_seconds, spec.backoff, limit.give_up


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ("", WAITS),
        ("max_restarts: 1", (1, 60, BACKOFF, "wait 10s")),
        ("<<: {max_seconds: 5}", (5, 5, BACKOFF, "wait 10s")),
        ("backoff: null", (5, 60, None, "wait 10s")),
        ("give_up: exit", OTP),
        ("give_up: wait 1m", (1, 5, None, "wait 1m")),
        ("restart: never", OTP),
        ("restart: transient", OTP),
    ],
)
def test_written_fields_win(written, expected):
    tree = shop(f"{{id: app, children: [], {written}}}")
    assert (settings(tree), settings(tree.children[0])) == (WAITS, expected)


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ("factor: 3", otp.Backoff(initial=1, max=10, factor=3)),
        ("max: 30s", otp.Backoff(initial=1, max=30)),
        ("max: 600ms", otp.Backoff(initial=0.6, max=0.6)),
        ("initial: 20s", otp.Backoff(initial=20, max=20)),
    ],
)
def test_a_partial_backoff_is_completed(written, expected):
    assert shop(root=f"production: true\nbackoff: {{{written}}}").backoff == expected


@pytest.mark.parametrize(("root", "most"), [("", 10), ("give_up: exit", 30)])
def test_the_partial_backoff_of_a_child_is_completed(root, most):
    tree = shop("{id: web, command: [x], backoff: {initial: 2s}}", f"production: true\n{root}")
    assert tree.children[0].backoff == otp.Backoff(initial=2, max=most)


def test_an_essential_supervisor_still_exits():
    tree = shop("{id: app, essential: true, children: []}")
    assert settings(tree) == settings(tree.children[0]) == EXITS


def test_partial_logs_are_completed():
    assert shop().node.logs == otp.LogOptions(max_bytes="10M", on_stall="drop")
    tree = shop(root="production: true\nnode: {name: a, logs: {on_stall: wait, files: 2}}")
    assert tree.node == otp.NodeOptions(name="a", logs=otp.LogOptions(max_bytes="10M", files=2))


@pytest.mark.parametrize("field", ["essential", "significant"])
def test_all_supervisors_above_a_main_program_still_exit(field):
    main = f"{{id: main, command: [x], restart: transient, {field}: true}}"
    app = f"{{id: app, auto_shutdown: any_significant, children: [{main}]}}"
    tree = shop(app + ", {id: other, children: []}")
    assert [settings(one) for one in (tree, *tree.children)] == [EXITS, EXITS, WAITS]


def test_included_files_get_the_defaults_and_may_repeat_the_line(tmp_path):
    app = "x-few: &few 2\nid: app\nmax_restarts: *few\n"
    main = "id: shop\nproduction: true\nchildren: [{include: app.yaml}]"
    write(tmp_path, main_yaml=main, app_yaml=app)
    assert settings(otp.load(tmp_path / "main.yaml").children[0]) == (2, *WAITS[1:])

    write(tmp_path, app_yaml=app + "production: true")
    assert settings(otp.load(tmp_path / "main.yaml").children[0]) == (2, *WAITS[1:])

    write(tmp_path, main_yaml=main.replace("production: true", ""))
    with pytest.raises(otp.SpecError, match=r"app\.yaml:4:1.*root of the main file"):
        otp.load(tmp_path / "main.yaml")


def test_a_loaded_tree_cannot_become_a_child():
    with pytest.raises(otp.SpecError, match="production"):
        otp.check(otp.Supervisor("outer", [shop()]))


def test_a_false_line_changes_nothing():
    tree = shop(root='production: "${LIVE:-false}"')
    assert tree == otp.Supervisor("shop")
    assert b"production" not in msgspec.msgpack.encode(encode.tree(tree))


def test_every_supervisor_of_a_copied_tree_is_marked():
    tree = shop(
        "{id: web, command: [x], replicas: 2}, {id: pool, start: 'm:C', pool: {size: 1}},"
        "{id: keys, start: 'm:C', per_key: {}}, {id: data, start: 'm:C', durable: {dir: d}}"
    )
    copy = pickle.loads(pickle.dumps(RunOptions(("web",), watch=True).applied_to(tree)))
    root = expanded(pickle.loads(pickle.dumps(encode.tree(copy, imports=False))))
    below = [spec for _, spec, _ in walk(root) if isinstance(spec, WireSupervisor)]
    assert [spec.production for spec in (root, *below)] == [True] * 5
    assert settings(below[0]) == (5, 60, BACKOFF, 10)


def test_an_unused_extension_needs_no_variables():
    assert shop(root="x-note: ${UNSET}") == otp.Supervisor("shop")


def test_the_nearest_env_wins():
    app = "{id: app, env: {B: app, C: app}, children: [{id: web, command: [x], env: {C: web}}]}"
    root = encode.tree(shop(app, root="env: {A: 0755, B: root}"))
    assert root.children[0].children[0].env == {"A": "0755", "B": "app", "C": "web"}


@pytest.mark.parametrize(
    ("root", "child", "advice"),
    [
        ("", "restart: always", "`restart: permanent`"),
        ("", "restart: on-failure", "`restart: transient`"),
        ("", "restart: 'on-failure:3'", "`restart: transient`"),
        ("", "restart: unless-stopped", "otp stop --keep"),
        ("", "restart: no", "`restart: never`"),
        ("", "healthcheck: {test: [x]}", "`liveness: "),
        ("", "x-a: 1", "root of a file"),
        ("restart: always", "", "`restart: permanent`"),
        ("give_up: never", "", "it retries for ever"),
        ("production: yes", "", "true or false"),
        ("prodution: true", "", "'production'"),
        ("node: {production: true}", "", "root of the main file"),
        ("env: {A=B: 1}", "", "not a valid name"),
        ("env: [A=B]", "", "mapping"),
        ("production: true\nbackoff: 3", "", "mapping"),
    ],
)
def test_an_error_names_our_form(root, child, advice):
    with pytest.raises(otp.SpecError) as error:
        shop(f"{{id: web, command: [x], {child}}}", root=root)
    (problem,) = error.value.problems
    assert advice in problem.message
