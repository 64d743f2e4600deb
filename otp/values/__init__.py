"""Serialises the values of actors by their annotations, for storage and for other nodes.

Start with `round_trip`, which refuses a value that would not come back unchanged. msgspec handles
most types. For the others, `encode` replaces parts of a value with plain data, and `decode`
rebuilds them, with help from `models` and `aliases` (pydantic), `arrays` (numpy) and `times`. Only
the annotation (`type_info`) chooses a class, never the data. `rules` validates pydantic dataclasses
before they are saved. `tagged` is a separate encoding, only for exceptions.

The encodings are storage formats, so later versions must read them: see
docs/otp/values.md.
"""
