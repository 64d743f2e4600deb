"""`ballot count --page`: the page that counts files, on this computer."""

from __future__ import annotations

import os
import socket
import threading
import webbrowser
from contextlib import suppress
from pathlib import Path

from ballot.cli.console import ConsoleError
from ballot.cluster.sites import installed

SCREENS = ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")
"""One of these is set where a browser can open a window."""


def serve_page(file: Path | None) -> int:
    """Opens the page, and answers it until Ctrl-C or the end of the terminal.

    Raises ConsoleError for a `file`, which belongs on the page.
    """
    if file is not None:
        raise ConsoleError("--page takes no file: drop it on the page")
    if not installed():
        raise ConsoleError("the page needs the extra `web`: pip install '.[web]'")
    from ballot.web.base.server import serve
    from ballot.web.office.count_page import PATH, own_page

    listener = socket.create_server(("127.0.0.1", 0))
    address = f"http://127.0.0.1:{listener.getsockname()[1]}{PATH}"
    print(f"{address} (Ctrl-C ends the page)", flush=True)
    if any(name in os.environ for name in SCREENS):  # else a text browser would take the terminal
        threading.Thread(target=webbrowser.open, args=[address], daemon=True).start()
    with suppress(KeyboardInterrupt):
        serve(own_page(), listener, on_stop=lambda: None)
    return 0
