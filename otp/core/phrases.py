"""The parts of messages that code searches for. The writer and the reader both use these names.

The reader may be of another version, such as a newer command that asks a running node or reads its
log files. So these phrases cannot be reworded: see tests/pinned/phrases.txt.
"""

EXITED = "exited"
"""Begins the log line of a child that has exited, after its path."""
DID_NOT_START = "did not start"
"""Begins the log line of a failed start, after the path. The error of a restart contains it too."""
EXIT_CODE = "exit code"
"""In the exit reason of a process that has left no message, so its last output is worth showing."""
KILLED_BY_TIMEOUT = "killed by a timeout at:"
"""Ends the line before the stack of a worker that a timeout has killed."""
CALL_TIMEOUT = "call_timeout"
"""In the exit reason of a worker that a slow call has killed. In parentheses, it ends the error of
a call that an async actor has cancelled."""
LOG_FILES = "log files"
"""In the logger's reports that writing has failed, and that it works again."""
CANNOT_WRITE = "cannot write"
"""Begins the first of those two reports."""
GAVE_UP = "it gave up, and has not finished starting again"
"""Begins the note about a supervisor, which alerts add to each of its children that is down."""
LAST_RUN = "its last run"
"""Begins the warning about a failed job, which makes the status of a cluster fail."""
UPGRADING = "an upgrade is under way; try again after it"
"""The node's refusal of a request that must wait for the end of `otp upgrade`."""
NODE_STOPPING = "the node is stopping"
"""The problem of an upgrade that a stop of the node has cut short."""
