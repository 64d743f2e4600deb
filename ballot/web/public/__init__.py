"""The pages and the API that everybody can read."""

from ballot.report.html import Templates
from ballot.web import base

TEMPLATES = Templates(__name__, base.TEMPLATES)
