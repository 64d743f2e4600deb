"""Durable children inherit `cluster.kubernetes`, if their records fit into a Lease."""

import pickle

import msgspec
import pytest

import otp
from otp.copies.copy_requests import ClusterNodes
from otp.copies.document_records import RECENT_CHANGES_MAX
from otp.copies.lease_document import ANNOTATIONS_BYTES_MAX
from otp.core.text import ID_CHARS_MAX
from otp.replication.messages import Record
from otp.spec import durable_checks, encode
from otp.spec.rules import SHARDS_MAX


def loaded(durable, name="a"):
    child = f"{{id: c, start: 'bank:Account', durable: {{dir: d, {durable}}}}}"
    node = f"{{name: {name}, cluster: {{kubernetes: prod}}}}"
    return otp.loads(f"{{id: t, node: {node}, children: [{child}]}}", imports=False)


@pytest.mark.parametrize(
    ("durable", "store"),
    [("copies: 3", "prod"), ("copies: 1", ""), ("copies: 3, records_file: r", "")],
)
def test_several_copies_without_a_store_inherit_kubernetes(durable, store):
    tree = loaded(durable)
    config = encode.child(tree.children[0], tree.node.cluster, imports=False).durable
    assert (config.kubernetes, config.etcd) == (store, None)
    assert pickle.loads(pickle.dumps(config)) == config


def test_records_that_can_never_fit_are_refused():
    durable = f"copies: 5, shards: {SHARDS_MAX}"
    loaded(durable, name="x" * ID_CHARS_MAX)
    with pytest.raises(otp.OtpError, match=r"at least \d+ bytes, but a Lease holds 262144: use"):
        loaded(durable, name="\N{SNOWMAN}" * ID_CHARS_MAX)


def test_the_estimate_refuses_nothing_that_could_fit():
    smallest = Record(1, "", ("",) * 3, "active", None, 1, f"<1.1@>:{'f' * 16}")
    assert len(msgspec.json.encode(smallest)) >= durable_checks.RECORD_BYTES_MIN
    assert durable_checks.LEASE_BYTES_MAX == ANNOTATIONS_BYTES_MAX


def test_the_most_shards_fit_with_40_pods_that_have_the_longest_names():
    """Each record names all nodes that have ever had a copy of its shard."""
    pods = tuple(f"{number:063}" for number in range(40))
    incarnations = dict.fromkeys(pods, 999)
    owner = f"<99999.999@{pods[0]}>:{'f' * 16}"
    record = Record(10**6, pods[0], pods[:5], "pending", pods[:5], 999, owner, incarnations)
    nodes = ClusterNodes(999, dict.fromkeys(pods, "f" * 33), dict.fromkeys(pods, "f" * 21))
    records = {f"{number}-of-64": (10**9, record) for number in range(SHARDS_MAX)}
    content = (["f" * 16] * RECENT_CHANGES_MAX, records, nodes)
    assert len(msgspec.json.encode(content)) < ANNOTATIONS_BYTES_MAX - 1000
