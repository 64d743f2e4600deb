"""What a node says if its pod lacks something. test_lease_document.py has a real API server."""

import pytest

from otp.cli.main import main
from otp.copies.kubernetes_api import ACCOUNT_VARIABLE, KubernetesObject
from otp.copies.lease_document import lease_name
from otp.copies.records import CoordinationError


@pytest.fixture(autouse=True)
def empty_account(tmp_path, monkeypatch):
    monkeypatch.setenv(ACCOUNT_VARIABLE, str(tmp_path))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "1")  # no test gets as far as a connection


def failure():
    with pytest.raises(CoordinationError) as raised:
        KubernetesObject("coordination.k8s.io/v1", "leases", "x", timeout=1).get()
    return str(raised.value)


def test_a_missing_token_is_named(tmp_path):
    assert failure() == (
        f"record store leases/x: cannot read {tmp_path}/token (No such file or directory); "
        "give the pod a service account, with `automountServiceAccountToken: true`"
    )


@pytest.mark.parametrize("content", [b"", b"secret\nsecret", b"secret\xff"])
def test_a_broken_token_is_not_quoted(tmp_path, content):
    (tmp_path / "token").write_bytes(content)
    assert f"{tmp_path}/token does not contain a token" in failure()
    assert "secret" not in failure().replace(str(tmp_path), "")


def test_a_missing_or_broken_authority_is_named(tmp_path):
    (tmp_path / "token").write_text("token\n")
    assert f"cannot use {tmp_path}/ca.crt (No such file" in failure()
    (tmp_path / "ca.crt").write_text("no certificate")
    assert f"cannot use {tmp_path}/ca.crt" in failure()


@pytest.mark.parametrize(
    ("name", "value"), [("HOST", ""), ("HOST", "a b"), ("PORT", ""), ("PORT", "https")]
)
def test_outside_a_pod_the_error_says_so(monkeypatch, name, value):
    monkeypatch.setenv(f"KUBERNETES_SERVICE_{name}", value)
    assert "run this node in a pod" in failure()


def test_a_tree_can_be_checked_outside_a_pod(tmp_path, monkeypatch):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST")
    monkeypatch.delenv("KUBERNETES_SERVICE_PORT")
    (tmp_path / "tree.yaml").write_text(
        "{id: shop, node: {cluster: {kubernetes: prod}},"
        " children: [{id: beat, command: [sleep, '1'], singleton: true}]}"
    )
    assert main(["check", str(tmp_path / "tree.yaml")]) == 0


def test_the_name_of_a_lease_never_changes():
    """With another name, the pods of two versions would each run the singletons."""
    assert lease_name("prod/shop/@cluster") == "otp-prod-shop-cluster-8a0ac9a5"
