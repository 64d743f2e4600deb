from types import SimpleNamespace

from otp.mailroom.stats.backlog import MESSAGES_MIN, Backlog


def test_casts_behind_a_query_belong_to_the_backlog():
    channel = SimpleNamespace(waiting=0)
    endpoint = SimpleNamespace(casts=MESSAGES_MIN, process="", channel=channel, pending_calls=())
    backlog = Backlog(endpoint)
    query = backlog.sweep(now=0)

    endpoint.casts += MESSAGES_MIN
    query.hops = query.ttl = 0  # the mailbox was empty when the worker reached the query
    backlog.heard(query)
    backlog.sweep(now=1)

    assert backlog.trend is not None
