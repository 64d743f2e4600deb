"""What a site of 0.9.0 needs. Delete it together with `otp.core.previous_release`.

New rules and events are held back by `ballot.cluster.versions` instead, which stays.
"""

from typing import Final

ALL_NEW: Final = "all sites audit"
"""A note in the key file. After a rollback without it, the site would leave the hash of the ballots
out of its report whenever another site is silent."""
