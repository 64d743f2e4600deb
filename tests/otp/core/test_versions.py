"""Which versions may talk to each other."""

import pytest

import otp
from otp.client.nodes.previous_release import ask_version
from otp.core.protocol import versions


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        ("0.10.0", "0.10.7", True),
        ("0.9.0", "0.10.0.dev0", True),
        ("0.9.0.dev0", "0.10.7", True),
        ("0.9.9", "0.11.0.dev0", False),
        ("0.8.0 or earlier", "0.10.0", False),
        ("0.12.1", "1.0.0rc1", True),
        ("0.12.0", "1.1.0", False),
        ("0.12.0", "2.0.0", False),
        ("0.10.0", "1.10.0", False),
        ("nonsense", "0.10.0", False),
    ],
)
def test_versions_talk_if_at_most_one_release_apart(one, other, expected):
    assert versions.may_talk(one, other) is expected
    assert versions.may_talk(other, one) is expected


def test_a_major_version_talks_only_to_the_last_release_before_it(monkeypatch):
    monkeypatch.setitem(versions.LAST_MINOR, 0, 12)

    assert versions.may_talk("1.0.0", "0.12.3")
    assert not versions.may_talk("1.0.0", "0.11.0")


def test_each_finished_major_version_has_its_last_release():
    assert [*versions.LAST_MINOR] == [*range(int(otp.__version__.partition(".")[0]))]


def test_the_order_of_versions():
    ordered = ["0.9.0.dev0", "0.9.0", "0.9.1", "0.10.0rc1", "0.10.0", "1.0.0"]

    for index, one in enumerate(ordered):
        assert [other for other in ordered if versions.is_older(other, one)] == ordered[:index]


def test_the_number_in_a_hello_keeps_its_encoding():
    assert versions.to_number("1.12.3.dev0") == 1_012_003
    assert versions.from_number(1_012_003) == "1.12.3"
    assert versions.from_number(0) == "0.9.0"


def test_a_refusal_names_the_side_to_upgrade():
    assert "upgrade node b one" in versions.peer_refusal("b", "0.10.0", "0.12.0")
    assert "upgrade this node one" in versions.peer_refusal("b", "0.12.0", "0.10.0")


def test_a_node_that_cannot_decode_the_question_is_too_old():
    def ask(request, timeout):
        raise otp.Undecodable(what="GetDeclared", to="node", problem="unknown type")

    with pytest.raises(otp.OtpError, match=r"runs otp 0\.8\.0 or earlier .* `otp stop`"):
        versions.require_near(ask_version(ask), otp.__version__)


def test_a_node_that_does_not_answer_is_not_taken_for_an_old_one():
    def ask(*_, **__):
        raise otp.Disconnected(what="GetDeclared", to="node")

    assert ask_version(ask) == otp.__version__
