"""Checks that a class is compatible with saved data, before a deploy and when a shard loads it.

Start with `checking`, the check itself. A deploy reaches it through `gate` and `running`, and a
shard through `watch` and `background`.

Each shard records its class's fields in its log, so that a later check can tell a rename from two
unrelated changes. Exports, and the logs of the first releases, have no such record.

MODULES.
checking     tries a class against states and saved calls
running      reads those from running children
gate         the process that does so for a deploy
fingerprint  tells whether a class may read its data differently than before
background   checks the rows of a shard in a forked process
inherited    keeps that process away from the shard's connections and files
watch        the part of a shard that starts this check, and holds calls until it has passed
"""
