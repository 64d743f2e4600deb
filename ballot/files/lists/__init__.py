"""Reads and writes lists of people.

Start with `people`, which reads any table with headings. `links` adds each member's voting codes
and personal links, and `voters` reads lists of credentials. `headings` says what a heading means.
"""
