"""The folder that `ballot export` writes, and `ballot verify` reads.

Start with `folder`, which handles election.json and uses `ballot_lines` for the ballots. Secret
votes add `voter_lines` and `opening_proof`.
"""
