"""The counting methods.

Start with `tally`, which lists all methods and implements those with one round. `irv`, `stv`,
`schulze`, `star` and `motion` implement the others, with help from `ranking` and `ties`. `choices`
stores ballots compactly, and every method returns the `Result` of `result`.
"""
