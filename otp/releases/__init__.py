"""A release as saved source code: how it is found, stored and imported."""
