"""The live map of the copies of an election.

Start with `watcher`, which polls nodes and copies. `map_state` holds what it finds and describes
the changes, and `drawing` renders the map.
"""

from ballot.report.html import Templates
from ballot.web import base

TEMPLATES = Templates(__name__, base.TEMPLATES)
