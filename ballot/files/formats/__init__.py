"""Ballots in the formats of other programs: BLT, PrefLib, ABIF and more."""
