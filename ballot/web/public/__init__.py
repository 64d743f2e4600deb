"""The pages and the API that everybody can read.

Start with `page_routes` for HTML, which renders through `election_pages`, or with `api_routes` for
JSON, which `openapi` describes. `histories` serves the changes of an election to programs that
follow it, and `whole_vote` the results of all questions at once. `vote_page` is their page.
"""

from ballot.report.html import Templates
from ballot.web import base

TEMPLATES = Templates(__name__, base.TEMPLATES, whole_vote_style=["whole_vote.css"])
