"""The forms in which the values of actors are saved, and travel without pickles.

msgspec handles most types. For the others, `flatten` replaces parts of a value with plain data, and
`revive` rebuilds them. Only the annotation chooses a class, never the data. `round_trip` joins the
two, and refuses a value that would change. `tagged` is a separate form, only for exceptions.

The forms are storage formats, so later versions must read them: see docs/otp/values.md.
"""
