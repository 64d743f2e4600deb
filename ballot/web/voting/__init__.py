"""The pages on which members vote.

Start with `vote_routes`, which passes a request to `ballot_page`, or to `secret_page` if the
browser encrypts the ballot. `ballot_form` converts between ballots and HTML forms, and
`voter_texts` has the wording. `receipt` computes the ballot number that members write down.
`bundle/` has the source of the encryption script.
"""

from ballot.report.html import Templates
from ballot.web import base

TEMPLATES = Templates(
    __name__,
    base.TEMPLATES,
    vote_style=["vote.css"],
    vote_script=["vote.js"],
    secret_script=["envelopes.js", "secret.js", "look.js"],
)
