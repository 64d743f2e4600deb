"""`ballot count --page`. It imports nothing of a cluster, so that it runs on any system."""

from __future__ import annotations

import os
import socket
import sys
import threading
import webbrowser
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path

from ballot.cli.command_line import LINUX_PLATFORMS, ConsoleError
from otp.core.system.extras import install_command

SCREENS = ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")
"""On Linux, one of these is set where a browser can open a window."""
PACKAGES = ("aiosmtplib", "babel", "jinja2", "litestar", "segno", "uvicorn")


def serve_page(file: Path | None) -> int:
    """Opens the page that counts files, and answers it until Ctrl-C or the end of the terminal.

    Raises ConsoleError for a `file`, which belongs on the page.
    """
    if file is not None:
        raise ConsoleError("--page does not take a file: drop the file on the page instead")
    if not all(map(find_spec, PACKAGES)):
        raise ConsoleError(f"the page needs the `web` extra: {install_command('web')}")
    from ballot.web.office.count_page import PATH, own_page

    listener = socket.create_server(("127.0.0.1", 0))
    address = f"http://127.0.0.1:{listener.getsockname()[1]}{PATH}"
    print(f"{address} (press Ctrl-C to stop)", flush=True)

    is_linux = sys.platform in LINUX_PLATFORMS
    # Without a screen, a text browser would take the terminal.
    if not is_linux or any(name in os.environ for name in SCREENS):
        threading.Thread(target=webbrowser.open, args=[address], daemon=True).start()

    with suppress(KeyboardInterrupt):
        if is_linux:
            from ballot.web.base.server import serve

            serve(own_page(), listener, on_stop=lambda: None)
        else:
            from ballot.web.base.plain_server import serve_plainly

            serve_plainly(own_page(), listener)
    return 0
