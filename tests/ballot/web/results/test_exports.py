"""Which list of restores goes into an export."""

from types import SimpleNamespace

from ballot.web.audit.signatures import SignedCount
from ballot.web.base.api_types import Count, Restores
from ballot.web.results.exports import _signed_restores, signed_counts
from tests.ballot.cli.test_verify import KEY, signers


def unsigned(name):
    count = Count(name, f"{name}-A-1", 9, "aa", "bb", 1_700_000_000)
    return SignedCount(KEY, "closed", count, restores=Restores(name, ()))


def test_a_site_that_has_not_signed_exports_the_signed_list_of_another(tmp_path):
    answers = {name: signer.sign(unsigned(name)) for name, signer in signers(tmp_path).items()}
    other, *_, name = sorted(answers)
    count = unsigned(name)
    own = SimpleNamespace(
        status=count.status, count=count.count, basis=count.basis, restores=count.restores
    )

    def exported():
        return _signed_restores(own, answers, signed_counts(KEY, own, answers))

    assert exported() == answers[name].restores
    answers[name] = "did not answer"
    assert exported() == answers[other].restores
