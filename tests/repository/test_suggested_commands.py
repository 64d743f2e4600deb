"""A command that a message suggests can be pasted, whatever characters an id has."""

import re
from pathlib import Path

SOURCE = Path(__file__).parents[2] / "otp"
UNQUOTED = re.compile(
    r"f\".*`otp (logs|start|stop|restart|durable|stack|jobs|ps|signal|kill|scale|exec)"
    r"( --[a-z-]+)* \{(?!shell_word|shlex)"
)


def test_paths_in_suggested_commands_go_through_shell_word():
    unquoted = [
        f"{file.relative_to(SOURCE)}: {line.strip()}"
        for file in SOURCE.rglob("*.py")
        for line in file.read_text(encoding="utf-8").splitlines()
        if "`otp " in line and UNQUOTED.search(line)
    ]

    assert not unquoted
