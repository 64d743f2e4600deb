"""`otp top` in a terminal: a thread samples the node, the main thread draws and handles keys.

curses restores the terminal after a key, an error, or a signal that can be caught.
"""

from __future__ import annotations

import curses
import queue
import signal
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NoReturn

from otp.cli.command import connection_to
from otp.cli.top import layout
from otp.cli.top.layout import Action, State, press
from otp.client.control.lifecycle import Lifecycle
from otp.client.control.snapshot import NodeSnapshot
from otp.client.control.usage import ANSWER_SECONDS_MAX, Sampler, last_lines, sample
from otp.client.finding import WrongNode
from otp.core.errors import Disconnected, NotRunning, OtpError
from otp.core.requests import KillProcess, Subscribe

SAMPLE_SECONDS = 1.0
"""Interval between two samples; a report from the node triggers one earlier."""
SAMPLE_SECONDS_MIN = 0.2
"""Shortest interval between two samples, however many reports arrive."""
KEY_MILLISECONDS = 100
"""Timeout for a key; then the screen is drawn again."""
ACTION_SECONDS_MAX = 120.0
"""Timeout for a restart, stop or start."""
NODE_EXITED = "the node has exited"

KEYS = {
    curses.KEY_UP: "up",
    curses.KEY_DOWN: "down",
    curses.KEY_PPAGE: "pageup",
    curses.KEY_NPAGE: "pagedown",
    curses.KEY_HOME: "home",
    curses.KEY_END: "end",
    curses.KEY_ENTER: "enter",
    curses.KEY_BACKSPACE: "backspace",
}
"""Names of special keys; `layout.press` documents and handles all keys."""
CHARACTERS = {
    "\n": "enter",
    "\r": "enter",
    "\x1b": "escape",
    "\x7f": "backspace",
    "\x08": "backspace",
}
COLOURS = {"good": curses.COLOR_GREEN, "busy": curses.COLOR_YELLOW, "bad": curses.COLOR_RED}
REDRAW = "\x0c"
"""Ctrl-L redraws the screen after another program has written to the terminal."""


class Top:
    """Runs the interactive view: draws the screen and handles key presses.

    `check_change` raises WrongNode if keys must not change this node.
    """

    def __init__(
        self, run_dir: str, tree_lines: Sequence[str], check_change: Callable[[], object]
    ) -> None:
        self._run_dir = run_dir
        self._check_change = check_change
        self._updates: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._state = State(tuple(tree_lines))
        self._log_read_at = 0.0

    def run(self, *notes: str) -> None:
        """Shows the screen until `q`. Raises OtpError if the terminal does not support it."""
        self._state.message = "; ".join(notes)  # the screen hides stderr
        for number in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, _exit)
        curses.set_escdelay(25)
        threading.Thread(target=self._sample, daemon=True).start()
        try:
            curses.wrapper(self._loop)
        except curses.error as error:
            raise OtpError(f"unsupported terminal ({error}); use `otp top --once`") from error

    def _sample(self) -> None:
        """Puts a snapshot of the node into the queue every second. Reconnects after an error."""
        sampler = Sampler()
        while True:
            try:
                with connection_to(self._run_dir) as control:
                    control.ask(Subscribe(), timeout=ANSWER_SECONDS_MAX)
                    while True:
                        self._updates.put(sample(control, sampler))
                        time.sleep(SAMPLE_SECONDS_MIN)
                        control.report(time.monotonic() + SAMPLE_SECONDS - SAMPLE_SECONDS_MIN)
            except EOFError, Disconnected, NotRunning:
                self._updates.put(NodeSnapshot(time.time(), problem=NODE_EXITED))
            except (OtpError, OSError) as error:
                self._updates.put(NodeSnapshot(time.time(), problem=str(error)))
            except Exception as error:  # raised again in the main thread
                self._updates.put(error)
                return
            time.sleep(SAMPLE_SECONDS)

    def _loop(self, screen: curses.window) -> None:
        styles = _styles()
        screen.timeout(KEY_MILLISECONDS)
        while True:
            while not self._updates.empty():
                update = self._updates.get()
                if isinstance(update, Exception):
                    raise update
                if isinstance(update, NodeSnapshot):
                    self._state.update(update)
                else:
                    self._state.message = update
            self._update_log()
            _draw(screen, self._state, styles)
            key = _key(screen)
            if key == REDRAW:
                screen.redrawwin()
                continue
            action = press(self._state, key) if key else None
            if action is not None and action.name == "quit":
                return
            if action is not None:
                self._state.message = f"{action.name} {action.path} .."
                threading.Thread(target=self._carry_out, args=(action,), daemon=True).start()

    def _update_log(self) -> None:
        state = self._state
        if state.log_of and time.monotonic() - self._log_read_at > SAMPLE_SECONDS_MIN:
            self._log_read_at = time.monotonic()
            try:
                state.log = last_lines(self._run_dir, state.log_of)
            except (OtpError, OSError, EOFError) as error:
                state.log = [str(error) or NODE_EXITED]

    def _carry_out(self, action: Action) -> None:
        """Carries out an action, and shows a message about its result."""
        try:
            self._check_change()
            with connection_to(self._run_dir) as control:
                lifecycle = Lifecycle(control, ACTION_SECONDS_MAX)
                target = lifecycle.find(action.path)
                if action.name == "kill":
                    request = KillProcess(target.row.process or target.row.path, signal.SIGKILL)
                    pid = control.ask(request, timeout=ANSWER_SECONDS_MAX)
                    message = f"killed {action.path}, pid {pid}"
                else:
                    result = lifecycle.change(action.name, target)
                    message = f"{action.name} {action.path}: {result}"
        except WrongNode:  # its own text would not fit on the line
            message = "refused: this is not the node of this folder; use --name if you mean it"
        except (OtpError, EOFError, OSError) as error:
            message = str(error) or NODE_EXITED
        except Exception as error:  # otherwise the screen would show it as running for ever
            message = f"{action.name} {action.path} failed: {error!r}"
        self._updates.put(message)


def _exit(number: int, _: object) -> NoReturn:
    raise SystemExit(128 + number)


def _key(screen: curses.window) -> str:
    """The name of the pressed key, "" after the timeout."""
    try:
        key = screen.get_wch()
    except curses.error:
        return ""
    if isinstance(key, int):
        return KEYS.get(key, "")
    return CHARACTERS.get(key, key)


def _styles() -> dict[str, int]:
    styles = {
        "plain": curses.A_NORMAL,
        "bold": curses.A_BOLD,
        "faint": curses.A_DIM,
        "mark": curses.A_REVERSE,
        "head": curses.A_REVERSE | curses.A_DIM,
        "title": curses.A_BOLD,
        **dict.fromkeys(COLOURS, curses.A_BOLD),
    }
    curses.curs_set(0)
    if curses.has_colors():
        curses.use_default_colors()
        for number, (name, colour) in enumerate(COLOURS.items(), 1):
            curses.init_pair(number, colour, -1)
            styles[name] = curses.color_pair(number)
    return styles


def _draw(screen: curses.window, state: State, styles: dict[str, int]) -> None:
    height, width = screen.getmaxyx()
    screen.erase()
    for number, line in enumerate(layout.render(state, width, height, time.time())):
        column = 0
        for text, style in line:
            # curses draws the last cell, but cannot move the cursor behind it.
            with suppress(curses.error):
                screen.addstr(number, column, text, styles[style])
            column += len(text)
    screen.refresh()
