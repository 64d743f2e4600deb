"""The pages on which members vote.

Start with `vote_routes`, which passes a request to `ballot_page`, or to `secret_page` if the
browser encrypts the ballot. `ballot_states` says whether a member's ballot counts, and
`voter_texts` has the other wording. `ballot_form` converts between ballots and HTML forms.
`receipt` computes the ballot number that members write down. `cast_cookie` hides cast choices in
browsers without scripts. `bundle/` has the source of the encryption script.
"""

from ballot.report.html import Templates
from ballot.web import base

TEMPLATES = Templates(
    __name__,
    base.TEMPLATES,
    vote_style=["vote.css"],
    vote_script=["kept.js", "vote.js"],
    secret_script=["envelopes.js", "secret.js", "look.js"],
)
