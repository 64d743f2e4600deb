"""What a node says about a late renewal, and for how long."""

from msgspec.structs import replace

from otp.cluster.board import Board
from otp.cluster.risk import NOTE_LEASES, LeaseRisk, size_notes
from otp.copies.lease_document import ANNOTATIONS_BYTES_MAX
from otp.core.views.cluster import ClusterView
from otp.telemetry.cluster_health import lease_problem


def renewed_at_zero():
    risk = LeaseRisk(lease=10)
    risk.renewed(0)
    return risk


def test_a_slow_spell_is_logged_once_and_its_note_ends():
    risk = renewed_at_zero()
    risk.hindrance = "other nodes wrote first"
    assert "other nodes wrote first" in risk.overdue(5)
    risk.renewed(6)
    assert risk.overdue(11) == ""
    risk.renewed(12)

    assert len(risk.notes(10 + NOTE_LEASES * 10, time_of_day=0)) == 1
    assert risk.notes(11 + NOTE_LEASES * 10, time_of_day=0) == []


def test_an_error_counts_until_the_next_renewal_although_a_read_succeeds():
    risk = renewed_at_zero()
    risk.store_failed("throttled")
    risk.store_failed("")
    risk.overdue(5)
    assert risk.cause == "throttled"

    risk.renewed(6)
    risk.overdue(11)
    assert "throttled" not in risk.cause


def test_a_nearly_full_lease_of_kubernetes_gets_a_note():
    def notes_at(percent):
        return size_notes(Board(id="x" * (ANNOTATIONS_BYTES_MAX * percent // 100)))

    assert notes_at(79) == []

    (note,) = notes_at(80)
    assert note.kind == "large_record"
    assert "80% full" in note.text


def test_a_frozen_node_does_not_blame_the_store():
    assert "this node was frozen" in renewed_at_zero().lost(30)


def test_a_lease_that_ends_early_has_no_note():
    risk = renewed_at_zero()
    assert risk.lost(1) == ""
    assert risk.notes(1, time_of_day=0) == []


def test_a_node_that_is_cut_off_names_that_before_the_usual_speed_of_the_store():
    risk = renewed_at_zero()
    risk.hindrance = "the record store is slow"
    risk.store_answered(1)
    assert "; cause: the record store did not answer in time; " in risk.overdue(5)

    risk.store_failed("no leader")
    risk.lost(8)
    (note,) = risk.notes(8, time_of_day=0)
    assert note.text.startswith("it lost its lease; cause: no leader; ")


def test_a_store_that_still_answers_is_only_slow():
    risk = renewed_at_zero()
    risk.hindrance = "the record store is slow"
    risk.store_answered(4)
    risk.overdue(5)
    assert risk.cause == "the record store is slow"


def test_a_node_whose_first_request_is_under_way_does_not_blame_the_store():
    view = ClusterView(node="a", lease=15)
    assert "still joining" in lease_problem(view)
    assert lease_problem(replace(view, store_error="no leader")).endswith(": no leader")
