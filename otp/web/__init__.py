"""The dashboard of a node: what `otp top` shows, as a web page.

Start at `site`, which has the routes and access control, and runs in the process of `server`.
`pages` renders a snapshot of the node as HTML, and `live` computes the changes that browsers fetch.
`hosting` is public: it has helpers that other websites can use, too.
"""
