"""Turns an uploaded table into the members of a vote.

Start with `member_list`. `columns` describes the role of each column; `share_column`,
`language_column` and `proxies` read the optional ones. `duplicates` and `owners` handle people who
appear more than once.
"""
