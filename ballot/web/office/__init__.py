"""The pages on which officers prepare votes and run them."""

from ballot.report.html import Templates
from ballot.web import voting

TEMPLATES = Templates(
    __name__,
    voting.TEMPLATES,
    office_style=["office.css", "desk.css"],
    office_script=["office.js"],
    count_script=["count.js"],
)
