"""The web site of a community.

Start with `app`, which assembles the routes of `public`, `voting` and `office`. The officers' pages
run in a second process, `office_server`. Behind the pages, `results` counts, `secret` opens
envelopes, `audit` checks the log for both, and `map` watches the nodes. All of them build on
`base`.
"""
