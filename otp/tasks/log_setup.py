"""Describes a program's logging to the workers of its executor, and sets it up there."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from otp.tasks import log_questions, log_readers, program_logging


def program_arguments() -> dict[str, Any]:
    """Returns the keywords for `install_in_worker`, or nothing if no logger has a handler."""
    setup = log_questions.current_setup()
    if not setup.handled:
        return {}
    fields = log_readers.of_any_record()
    special = program_logging.with_own_class(setup.levels)
    return ({"log_special": special} if special else {}) | {
        "log_levels": setup.levels,
        "log_handled": setup.handled,
        "log_files": setup.files,
        "log_fields": None if fields is None else sorted(fields),
        "log_buffers": program_logging.program_buffers(),
    }


def install_in_worker(
    log_levels: dict[str, int],
    log_handled: list[str],
    log_files: list[str],
    log_fields: list[str] | None,
    log_buffers: list[tuple[str, str]],
    log_special: Collection[str] = (),
) -> program_logging.ToProgram:
    """Starts to forward this worker's log records."""
    setup = log_questions.Setup(log_levels, log_handled, log_files)
    fields = None if log_fields is None else frozenset(log_fields)
    return program_logging.install(setup, fields, log_buffers, log_special)
