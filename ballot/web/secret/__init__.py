"""A site's role in secret votes: it holds keys, and decrypts ballots (opens envelopes).

Start with `opener`, which follows the protocol of `ballot.election.opening`, and runs `open_job` to
decrypt. `key_file` stores the keys in a `wiped_database`. A single server
keeps its keys outside its folder, and locked for each officer: see `server_keys`.
"""
