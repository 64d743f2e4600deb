"""How saved states meet a class, which may be older or newer than the one that wrote them.

MODULES.
fields     the saved fields of a class
state      loads a state, upgrades it, and encodes its changes
nested     keeps the nested fields that a class does not know
"""
