"""The part of a site in secret votes: it holds keys, and opens envelopes."""
