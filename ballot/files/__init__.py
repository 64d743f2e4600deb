"""Reads and writes files of ballots and lists of people.

Start with `load`, which detects a file's format and returns a `Dataset`. It delegates to `export`
for Ballot's own folders, `formats` for those of other programs, and `tables` for spreadsheets,
whose cells come from `sheets`. `lists` reads voters and members. `reading` handles encodings, size
limits and errors for all of them.
"""
