"""The rules of an election, as pure functions.

Start with `messages`, which defines commands and events. In `rules`, `decide` turns a command into
an event or rejects it, and `evolve` applies the event to the `state`. They delegate to a module for
each subject, such as `validation`, `officers`, `paper_ballots` and `opening`. `projections` and
`history` derive views from the events, `audit` checks a log against the rules, and `counting`
computes results.
"""
