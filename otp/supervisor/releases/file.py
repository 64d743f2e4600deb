"""All disk access for the remembered releases of one link: see `otp.releases.remembered`."""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import stat
import struct

from otp.core.system.files import make_folder, replacing
from otp.releases import current_link, remembered
from otp.releases.remembered import NO_OWNER, History, Unusable
from otp.supervisor.state_file import state_folder

FILE_BYTES_MAX = 1 << 20
"""A larger file counts as damaged."""
_FLOCK = struct.Struct("hhqqi4x")
"""The kernel's `struct flock`: type, whence, start, length and pid."""


class ReleaseFile:
    """A release link, and its state file in `folder`. All methods block.

    A simulation replaces `read`, `write`, `target`, `owner_of` and `move_link`.
    """

    def __init__(self, link: str, folder: str = "") -> None:
        self.link = real_link(link)
        self._key = hashlib.sha256(os.fsencode(self.link)).hexdigest()[:15]
        self.path = os.path.join(folder or state_folder(os.environ), f"releases-{self._key}.json")

    def load(self) -> History | None:
        """Returns the saved history, or None if there is no file. Raises Unusable."""
        try:
            return remembered.decode(self.read(), self.link, self.target())
        except FileNotFoundError, NotADirectoryError:
            return None
        except OSError as error:
            raise Unusable(f"{self.path} cannot be read: {error.strerror}") from None
        except Unusable as error:
            raise type(error)(f"{self.path} is ignored, since {error}") from None

    def save(self, *histories: History) -> None:
        """Replaces the file. Raises OSError."""
        self.write(remembered.encode(self.link, *histories))

    # ------------------------------------------------------------ the disk

    def read(self) -> bytes:
        """Raises OSError, or Unusable if somebody else could have chosen the content."""
        if (owner := os.lstat(self.path).st_uid) != os.geteuid():
            raise Unusable(f"it belongs to user {owner}")
        descriptor = os.open(self.path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            status = os.fstat(descriptor)
            if not stat.S_ISREG(status.st_mode) or status.st_uid != owner:
                raise Unusable("it is not a regular file")
            return os.read(descriptor, FILE_BYTES_MAX)
        finally:
            os.close(descriptor)

    def write(self, content: bytes) -> None:
        """Writes atomically and durably, also if several nodes share the link. Raises OSError."""
        make_folder(os.path.dirname(self.path), parents_mode=0o777)
        with replacing(self.path, exclusive=True) as file:
            file.write(content)

    def target(self) -> str:
        """Returns the real path that the link leads to, even if that folder is gone."""
        return os.path.realpath(self.link)

    def owner_of(self, folder: str) -> int:
        """Returns the user id, or NO_OWNER. A link in the place of the folder does not count."""
        with contextlib.suppress(OSError, ValueError):
            if os.path.isdir(folder) and os.path.realpath(folder) == folder:
                return os.stat(folder).st_uid
        return NO_OWNER

    def move_link(self, folder: str) -> str:
        """See `current_link.move_link`."""
        return current_link.move_link(self.link, folder)

    # ------------------------------------------------------------ whether a node uses the link
    # A node locks one byte of the folder that contains the link. Any user can see that, wherever
    # the node keeps its sockets. It leaves no file behind, and does not disturb `flock FOLDER`.

    def mark_in_use(self) -> None:
        """Marks the link until this process exits, if the file system has such locks."""
        with contextlib.suppress(OSError), contextlib.ExitStack() as cleanup:
            folder = os.open(os.path.dirname(self.link), os.O_RDONLY | os.O_DIRECTORY)
            cleanup.callback(os.close, folder)
            fcntl.fcntl(folder, fcntl.F_OFD_SETLK, self._lock(fcntl.F_RDLCK))
            cleanup.pop_all()

    def is_in_use(self) -> bool:
        """Whether a running node has marked the link."""
        with contextlib.suppress(OSError), contextlib.ExitStack() as cleanup:
            folder = os.open(os.path.dirname(self.link), os.O_RDONLY | os.O_DIRECTORY)
            cleanup.callback(os.close, folder)
            found = fcntl.fcntl(folder, fcntl.F_OFD_GETLK, self._lock(fcntl.F_WRLCK))
            return bool(_FLOCK.unpack(found)[0] != fcntl.F_UNLCK)
        return False

    def _lock(self, kind: int) -> bytes:
        return _FLOCK.pack(kind, os.SEEK_SET, int(self._key, 16), 1, 0)


def real_link(link: str) -> str:
    """Spells a link the same way, however its folder was reached."""
    parent, name = os.path.split(os.path.abspath(link))
    return os.path.join(os.path.realpath(parent), name)
