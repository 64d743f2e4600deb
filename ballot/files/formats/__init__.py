"""Ballots in the formats of other programs: BLT, PrefLib, ABIF and more.

Each format has a module that parses it. Start with `rankings`, which turns a parsed `RankedFile`
into an election; `plain` supplies the rules that such files lack. `writers` exports ballots.
"""
