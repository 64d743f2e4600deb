"""`ballot demo`: shows that an election loses no ballot while its processes are killed.

Start with `demo`. It casts ballots with `load`, kills processes with `kills`, and checks the log
with `audit`. `view` and `saved_page` present the outcome. `play` is the interactive variant.
"""
