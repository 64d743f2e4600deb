"""Reloads, deploys and restarts of singletons, on their holder `a` and on the standby `b`."""

from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest

from otp.core.requests import GetCluster
from tests.system.singletons.nodes import ACTOR, KEYS, PROGRAM, three_nodes
from tests.system.singletons.test_lifecycle import lease_holder, wait

pytestmark = pytest.mark.long

HAND_OVER = """
    def on_hand_over(self):
        return self.total

    def on_take_over(self, state):
        self.total = state

    def node("""


def actor(id, **fields):
    return {"id": id, "start": "witness:Witness", "args": {"label": id}, **fields}


def run(nodes, name, *words, code=0):
    nodes.write_tree(name)
    done = nodes.command(name, *words)
    assert done.returncode == code, done.stdout
    return done.stdout


def edit(nodes, name, old, new):
    file = nodes.folder / name / "witness.py"
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


@pytest.mark.very_long
def test_updates_stay_on_the_holder_and_a_standby_starts_the_new_code(tmp_path):
    quick = {"update": {"stable_for": 0.1}}
    subtree = {"id": "tree", "singleton": True, "children": [actor("inner")]}
    pool = actor("pool", pool={"size": 1}, singleton=True)
    labels = ("actor", "program", "inner", "pool")
    with three_nodes(tmp_path, ACTOR, PROGRAM, KEYS, subtree, pool, start="", lease=15) as nodes:
        for name in "ab":
            nodes.trees[name] |= quick
            edit(nodes, name, "\n    def node(", HAND_OVER)
            nodes.start(name)
            assert {*map(nodes.holder, labels)} == {"a"}
            edit(nodes, name, "VERSION = 1", "VERSION = 2")
        no_keys = "not tested, since no key is running on this node: root/keys;"
        assert no_keys in run(nodes, "b", "deploy")
        run(nodes, "b", "rollback")
        handles = [nodes.ref("b", "actor"), nodes.ref("b", "tree/inner")]
        handles += [nodes.ref("b", "keys", key=f"key{number}") for number in range(3)]
        assert {handle.add(5) for handle in handles} == {5}

        assert "not tested" in run(nodes, "b", "deploy")
        assert handles[0].version() == 1
        assert "not tested" not in run(nodes, "a", "deploy")
        assert {(handle.version(), handle.add(0)) for handle in handles} == {(2, 5)}
        run(nodes, "a", "rollback")
        edit(nodes, "a", "self.total = 0", "self.total = 1 / 0")
        assert "everything runs" in run(nodes, "a", "deploy", code=1)
        assert (handles[0].version(), handles[0].add(0)) == (1, 5)

        run(nodes, "a", "restart", "--rolling", "root")
        assert "standby (runs on a)" in run(nodes, "b", "restart", "--rolling", "root")
        assert "on standby here" in run(nodes, "b", "scale", "pool", "1")
        assert {start.node for label in labels for start in nodes.starts(label)} == {"a"}
        nodes.stop("a")
        assert {nodes.ref("b", at).version() for at in ("actor", "tree/inner", "pool")} == {2}


def test_reloads_add_change_and_remove_singletons(tmp_path):
    with three_nodes(tmp_path, start="ab", lease=15) as nodes:

        def reload(name, *children, code=0):
            nodes.trees[name]["children"] = [*children]
            return run(nodes, name, "reload", "tree.yaml", code=code)

        (tmp_path / "broken-a").touch()
        assert "it was removed" in reload("a", ACTOR, code=1)
        (tmp_path / "broken-a").unlink()
        reload("a", actor("actor"))
        assert "previous spec" in reload("a", ACTOR | {"env": {"WITNESS_DIR": "none"}}, code=1)
        assert nodes.ref("a", "actor").node() == "a"
        reload("a", ACTOR)
        assert nodes.starts("actor")[-1].fence > 0
        assert "not tested" in reload("b", ACTOR)
        assert "next start" in reload("b", ACTOR | {"args": {"label": "changed"}})
        reload("a", ACTOR | {"env": {"X": "1"}})
        assert nodes.ref("b", "actor").node() == "a"
        assert not nodes.starts("changed")

        reload("a", actor("actor", args={"label": "ordinary"}))
        assert nodes.holder("changed") == "b"
        assert nodes.ref("a", "actor").node() == "a"
        assert "not tested" in reload("a", ACTOR)
        assert nodes.ref("a", "actor").node() == "b"
        reload("b")
        assert nodes.holder("actor") == "a"


def test_release_folders_add_the_field_and_a_lost_lease_fails_the_trial(tmp_path):
    with three_nodes(tmp_path, start="", lease=15) as nodes, ThreadPoolExecutor() as threads:
        for name in "ab":
            folder = nodes.folder / name
            for number in "123":
                (folder / number).mkdir()
                code = (folder / "witness.py").read_text()
                code = code.replace("VERSION = 1", f"VERSION = {number}")
                (folder / number / "witness.py").write_text(code)
            (folder / "witness.py").unlink()
            (folder / "current").symlink_to("1")
            nodes.trees[name]["node"]["release"] = "current"
            nodes.trees[name]["update"] = {"stable_for": 0.1}
            nodes.trees[name]["children"] = [actor("actor", args={"label": name})]
        nodes.start("ab")
        for name in "ab":
            nodes.trees[name]["children"] = [ACTOR, PROGRAM | {"cwd": "current"}]
            run(nodes, name, "deploy", "2")
            assert nodes.ref(name, "actor").node() == "a"
            assert nodes.ref(name, "actor").version() == 2

        def lose_lease_during(name, label, *words):
            count = len(nodes.starts(label))
            output = threads.submit(run, nodes, name, *words, code=1)
            wait(lambda: nodes.starts(label)[count:] or output.done())
            lease_holder(nodes, name).kill()
            assert "keep its lease" in output.result()

        nodes.trees["a"]["update"] = {"stable_for": 30}
        lose_lease_during("a", "actor", "deploy", "3")
        assert (nodes.folder / "a" / "current").resolve().name == "2"
        assert nodes.ref("a", "actor").version() == 2
        nodes.stop("a")
        nodes.holder("program", other_than="a")
        assert psutil.Process(nodes.starts("program")[-1].pid).cwd().endswith("/b/2")
        nodes.trees["b"]["children"][1] |= {"env": {"X": "1"}, "update": {"stable_for": 30}}
        lose_lease_during("b", "program", "reload", "tree.yaml")


def test_workers_share_a_fence_and_a_removal_is_noted(tmp_path):
    team = {"id": "team", "singleton": True, "children": [actor("one"), actor("two")]}
    with three_nodes(tmp_path, team, ACTOR, start="a", lease=15) as nodes:
        labels = ("one", "two", "actor")
        assert {*map(nodes.holder, labels)} == {"a"}
        nodes.start("b")  # which changes the board
        wait(lambda: "b" in nodes["a"].control.ask(GetCluster(), timeout=60).members)
        nodes["a"].kill("team/one")
        nodes["a"].kill("actor")
        wait(lambda: len(nodes.starts("one")) == len(nodes.starts("actor")) == 2)
        assert len({start.fence for start in nodes.starts("one") + nodes.starts("two")}) == 1
        assert nodes.starts("actor")[0].fence < nodes.starts("actor")[1].fence

        nodes.trees["a"]["children"].remove(team)
        note = "removes the singleton root/team only from this node"
        nodes.write_tree("a")
        assert note in nodes.command("a", "diff", "tree.yaml").stdout
        assert note in run(nodes, "a", "deploy")
        assert nodes.holder("two", other_than="a") == "b"  # with a larger fence
        nodes.trees["b"]["children"].remove(team)
        assert note in run(nodes, "b", "reload", "tree.yaml")
        nodes.trees["a"]["children"].append(team)
        assert note not in run(nodes, "a", "deploy")
        assert note in run(nodes, "a", "rollback")
