"""The kind of installation that a site belongs to, which decides what its pages may claim.

Like the language, it belongs to the running task. A site sets it for its requests, its background
work and its jobs, so no page has to pass it on.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from typing import Final, NewType

import msgspec

SERVER_BACKUP_NOTE: Final = "last-backup"
"""In the folder of a single server: the time of its last backup, in ms since 1970."""
CallAddress = NewType("CallAddress", str)
"""Where this machine calls a site. Only `Installation.calls` makes one, and each call needs one, so
mypy refuses a call to the address of a link."""


class Installation(msgspec.Struct, frozen=True, kw_only=True):
    """Describes how a site is deployed, as derived by `NodeFile.installation`.

    - alone: a single server has the only copy of each election, as with `ballot serve`
    - one_computer: all nodes and sites are on this machine, so their counts are not independent
    - name: the organisation, as pages and mails call it
    - lists_votes: whether the site names votes that a visitor has not asked for
    - local: names of communities, each with the address at which this machine reaches its site
    - key_dir: where a single server keeps its working keys; without it, they are in its own folder
    """

    alone: bool = False
    one_computer: bool = False
    name: str = ""
    lists_votes: bool = True
    local: tuple[tuple[str, str], ...] = ()
    key_dir: str = ""

    def calls(self, sites: Mapping[str, str]) -> dict[str, CallAddress]:
        """Returns where this machine calls the sites that have these addresses in links.

        A server often cannot reach its own public name, and a proxy limits requests.
        """
        local = dict(self.local)
        return {name: CallAddress(local.get(name, url)) for name, url in sites.items()}


COMMUNITIES: Final = Installation()
"""Several communities, each with machines of its own."""

_current = ContextVar("installation", default=COMMUNITIES)


def current_installation() -> Installation:
    """Returns the installation of the site that runs this code; `COMMUNITIES` outside a site."""
    return _current.get()


def use_installation(installation: Installation) -> None:
    """Sets the installation for the rest of this task, and for the tasks that it starts."""
    _current.set(installation)
