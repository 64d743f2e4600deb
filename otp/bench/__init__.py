"""`otp bench`: kills the children of a tree, and measures how fast it recovers.

Start at `benchmark`, which runs the tree on a `private_node` once `conflicts` has found nothing in
its way. The decisions are pure: `plan` chooses the children, `pace` times the kills, and `recovery`
detects when the tree is ready again. `results` and `plot` present the measurements.
"""
