"""The pages on which members vote."""

from ballot.report.html import Templates
from ballot.web import base

TEMPLATES = Templates(
    __name__,
    base.TEMPLATES,
    vote_style=["vote.css"],
    vote_script=["vote.js"],
    secret_script=["envelopes.js", "secret.js", "look.js"],
)
