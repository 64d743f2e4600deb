"""The foundation of all pages: fresh reads, forms, access checks and jobs."""

from ballot.report import html

TEMPLATES = html.Templates(
    __name__, html.TEMPLATES, live_script=["live.js"], language_script=["language.js"]
)
