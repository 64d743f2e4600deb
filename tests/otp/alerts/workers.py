def raise_commands() -> None:
    raise ValueError("\n~!touch owned\n\x1b[2J$(touch owned)")
