"""Infers the layout of a table of ballots, and asks the user if it is ambiguous.

Start with `table`. A possible layout is a `Reading`, defined in `roles`. `marked_columns`,
`named_columns` and `shapes` propose readings, and `ballots` applies one to the rows. `questions`
defines what the user is asked. The other modules recognise particular headings, columns and lines.
"""
