"""The infrastructure that all pages of a site share.

Start with `cluster_reader`, the site's view of the elections, which `fresh` brings up to date for a
request and `dormant_cache` partly keeps on disk. A request passes through `server` and `guard`; an
officer's request continues through `office_process` and `access`. `jobs` runs slow work on the
`site_node`, and `streams` pushes changes to browsers.
"""

from ballot.report import html

TEMPLATES = html.Templates(
    __name__, html.TEMPLATES, live_script=["live.js"], language_script=["language.js"]
)
