"""Lets tests send the signals of a terminal, even if they run in a shell's background."""

import signal


def restore_ignored_signals() -> None:
    """What runs in a shell's background has these ignored, and so has all that it starts."""
    for number in (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
        if signal.getsignal(number) == signal.SIG_IGN:
            is_interrupt = number == signal.SIGINT
            signal.signal(number, signal.default_int_handler if is_interrupt else signal.SIG_DFL)
