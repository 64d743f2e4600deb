"""The live map of the copies of an election."""

from ballot.report.html import Templates
from ballot.web import base

TEMPLATES = Templates(__name__, base.TEMPLATES)
