"""Loads saved states into a class, which may be older or newer than the one that wrote them.

Start with `state`, which the runner uses before and after each method. It relies on `fields` and
`nested`.

MODULES.
fields     the saved fields of a class
state      loads a state, upgrades it, and encodes its changes
nested     keeps the nested fields that a class does not know
later      the handles that record deferred calls
outcome    what the `then` of a job gets
"""
