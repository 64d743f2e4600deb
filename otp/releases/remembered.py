"""The release folders that a link has led to, as they are kept across restarts. Pure.

The link and the file cannot change in one step. So the file is written first, with the history for
either target of the link, and the link decides which one counts.
"""

from __future__ import annotations

import json  # unlike msgspec, it takes a byte order mark
import os
from collections.abc import Callable

import msgspec
from msgspec.structs import replace

from otp.releases.table import HISTORY_MAX

FORMAT = 1
NO_OWNER = -1
"""The owner of a folder that does not exist."""

OwnerOf = Callable[[str], int]
"""Returns the user id of a folder's owner, or NO_OWNER."""


class Unusable(ValueError):
    """A file or a folder offers no way back. The text says why."""


class LinkMoved(Unusable):
    """The file is intact, but the link no longer leads where otp has left it."""


class Folder(msgspec.Struct, frozen=True):
    """A release folder by its real path, with the user id that owned it while it ran."""

    path: str
    owner: int


class History(msgspec.Struct, frozen=True):
    """The folder that the link leads to, and the `earlier` ones, oldest first.

    `migrated` names a release whose migrations may have changed the data since those of the current
    release last passed. `skipped`: a rollback or `--no-migrate` has led to the current release, and
    its migrations have not passed since.
    """

    current: Folder
    earlier: tuple[Folder, ...] = ()
    migrated: str = ""
    skipped: bool = False

    @property
    def skips_migrations(self) -> bool:
        """Whether the migrations of the current release only run on request."""
        return self.skipped or self.migrated not in ("", self.current.path)

    def deployed(self, path: str, owner_of: OwnerOf) -> History:
        """Returns the history after a deploy of this folder."""
        if path == self.current.path:
            return self
        left = self.current
        if (owner := owner_of(left.path)) != NO_OWNER:  # it has run with this owner
            left = Folder(left.path, owner)
        earlier = (*self.earlier, left)[-HISTORY_MAX:]
        return replace(self, current=Folder(path, owner_of(path)), earlier=earlier)

    def rolled_back(self, path: str, owner_of: OwnerOf) -> History:
        """Returns the history after a rollback to this folder. No rollback leads forward again."""
        if path == self.current.path:
            return self
        earlier = self.earlier
        if earlier and earlier[-1].path == path:
            earlier = earlier[:-1]
        migrated = self.migrated or self.current.path
        return History(Folder(path, owner_of(path)), earlier, migrated, skipped=True)

    def previous(self, owner_of: OwnerOf, advice: Callable[[str], str]) -> str:
        """Returns the folder for a rollback, or "" if there is none. Raises Unusable.

        A rollback never skips a release by itself. `advice` returns the command that goes to the
        next usable folder.
        """
        if not self.earlier:
            return ""
        last = self.earlier[-1]
        owner = owner_of(last.path)
        if owner == NO_OWNER:
            problem = f"the previous release folder {last.path} no longer exists; restore it"
        elif owner != last.owner:
            problem = (
                f"the previous release folder {last.path} now belongs to user {owner}, not to user "
                f"{last.owner}; check its files and restore its owner"
            )
        else:
            return last.path
        if further := self.further_back(owner_of):
            raise Unusable(f"{problem}, or go further back with `{advice(further[0])}`")
        raise Unusable(problem)

    def further_back(self, owner_of: OwnerOf) -> list[str]:
        """Returns the usable folders before the previous one, newest first."""
        nearer = {folder.path for folder in (self.current, *self.earlier[-1:])}
        usable = (one for one in self.earlier[::-1] if NO_OWNER != owner_of(one.path) == one.owner)
        return list(dict.fromkeys(folder.path for folder in usable if folder.path not in nearer))


class _Format(msgspec.Struct):
    format: int


class _Content(msgspec.Struct):
    format: int
    link: str
    histories: tuple[History, ...]


def encode(link: str, *histories: History) -> bytes:
    """Returns the content of the file. While the link moves, there is one history for each end."""
    return json.dumps(msgspec.to_builtins(_Content(FORMAT, link, histories))).encode()


def decode(data: bytes, link: str, target: str) -> History:
    """Returns the history of a link that now leads to `target`. Raises Unusable."""
    try:
        parsed = json.loads(data)
        if (number := msgspec.convert(parsed, _Format).format) > FORMAT:
            raise Unusable(f"it has format {number}, which needs a later version of otp")
        content = msgspec.convert(parsed, _Content)
        msgspec.json.encode(content)  # a name that is not UTF-8 would break the node's answers
    except Unusable:
        raise
    except ValueError, RecursionError, msgspec.ValidationError:
        raise Unusable("it is damaged") from None
    paths = [one.path for found in content.histories for one in (*found.earlier, found.current)]
    if not paths or not all(os.path.isabs(path) and "\0" not in path for path in paths):
        raise Unusable("it is damaged")
    if content.link != link:
        raise Unusable(f"it belongs to the link {content.link}")
    for history in content.histories:
        if history.current.path == target:
            return history
    raise LinkMoved(f"{link} was moved by hand, and no longer leads to {paths[-1]}")
