"""Makes results printable for `otp call`, which has neither their classes nor annotations."""

from __future__ import annotations

from typing import Any

import msgspec

from otp.values import arrays, models
from otp.values.encode import ITEMS, MAXLEN, ValueEncoder, needs_custom_encoding
from otp.values.errors import SerializationError
from otp.values.round_trip import SPARE_ARRAY_BYTES_MAX
from otp.values.type_info import kind_of


class _Describer(ValueEncoder):
    """Encodes any value for display.

    Scripts read the output, so times stay ISO 8601, and models hide fields.
    """

    def encode(self, value: Any) -> Any:
        try:
            return super().encode(value)
        except SerializationError:
            return repr(value)

    def _leaf(self, value: Any) -> Any:
        return value

    def _time(self, value: Any) -> Any:
        return value.isoformat() if value.utcoffset() else value

    def _model(self, model: Any) -> Any:
        return self.prepared(model.model_dump())

    def prepared(self, value: Any) -> Any:
        """Returns a value for an encoder that has `describe` as its hook."""
        return self.encode(value) if needs_custom_encoding([value]) else value

    def describe(self, part: Any) -> Any:
        """Returns a stand-in for a part that msgspec cannot encode."""
        if hasattr(type(part), "model_dump"):
            return self._model(part)
        return repr(part) if kind_of(part.__class__) == "other" else self.encode(part)


def described(value: Any) -> bytes | None:
    """Returns a value as msgpack, with the `repr` of each part that has no encoding."""
    describer = _Describer(room=SPARE_ARRAY_BYTES_MAX)
    try:
        # This fails quickly for a value that contains itself, unlike `needs_custom_encoding`.
        msgspec.msgpack.encode(value, enc_hook=lambda part: None)
        return msgspec.msgpack.encode(describer.prepared(value), enc_hook=describer.describe)
    except Exception:  # it runs code of the user
        return None


def without_marks(plain: Any) -> Any:
    """Returns decoded msgpack with arrays and deques as lists, and models as just their fields."""
    if type(plain) is list:
        return list(map(without_marks, plain))
    if type(plain) is not dict:
        return plain
    if arrays.DTYPE in plain:
        return arrays.as_lists(plain)
    if plain.keys() == {MAXLEN, ITEMS}:
        return without_marks(plain[ITEMS])
    return {key: without_marks(part) for key, part in plain.items() if key != models.UNSET}
