"""A pydantic dataclass stays readable when the clock has made one of its times invalid."""

import dataclasses
from collections import deque
from datetime import UTC, date, datetime
from typing import Annotated
from zoneinfo import ZoneInfo

import msgspec
import pytest
from pydantic import Field, FutureDate, FutureDatetime, HttpUrl, PastDate, PastDatetime
from pydantic.dataclasses import dataclass

from otp.durable.classes.state import Loaded
from otp.values.encode import ValueEncoder
from otp.values.models import unvalidated
from tests.otp.values.samples import saved, with_field

PAST = datetime(2001, 2, 3, tzinfo=UTC)
FUTURE = datetime(2999, 2, 3, tzinfo=UTC)


@dataclasses.dataclass
class Period:
    end: FutureDatetime


@dataclass
class Offer:
    end: FutureDate
    link: HttpUrl


OFFER = unvalidated(Offer, {"end": PAST.date(), "link": HttpUrl("https://example.org/")})


def holding(annotation, value):
    """Returns a durable class, and a state as it was saved while `value` was valid."""
    fields = {"until": annotation, "seats": int}
    hold = dataclass(type("Hold", (), {"__annotations__": fields}))
    plain = ValueEncoder().encode(unvalidated(hold, {"until": value, "seats": 1}))
    return with_field(hold | None), msgspec.msgpack.encode({"value": plain})


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (FutureDatetime, PAST),
        (FutureDatetime, PAST.replace(tzinfo=None)),
        (FutureDatetime, PAST.astimezone(ZoneInfo("Europe/Berlin"))),
        (FutureDate, PAST.date()),
        (PastDatetime, FUTURE),
        (PastDate, FUTURE.date()),
        (FutureDatetime | None, PAST),
        (FutureDate | int | None, PAST.date()),
        (Annotated[FutureDatetime, Field(alias="end")], PAST),
        (Annotated[date, FutureDate()], PAST.date()),
        (dict[FutureDate, list[FutureDatetime]], {PAST.date(): [PAST, FUTURE]}),
        (set[FutureDate], {PAST.date()}),
        (deque[FutureDatetime], deque([PAST], 3)),
        (Period, Period(PAST)),
        (list[Offer], [OFFER]),
        (tuple[Offer, FutureDatetime], (OFFER, PAST)),
    ],
)
def test_a_key_with_an_expired_time_can_be_read_and_changed(annotation, value):
    cls, state = holding(annotation, value)
    loaded = Loaded(cls, state)
    assert repr(loaded.object.value.until) == repr(value)
    loaded.object.value.seats = 2
    loaded = Loaded(cls, loaded.changed_state())
    assert (loaded.object.value.until, loaded.object.value.seats) == (value, 2)
    loaded.object.value = None
    assert Loaded(cls, loaded.changed_state()).object.value is None


def test_a_new_expired_time_is_not_saved():
    with pytest.raises(TypeError, match="future"):
        saved(with_field(Offer | None), OFFER)


def test_a_value_that_is_no_time_is_not_read():
    with pytest.raises(ValueError, match="until"):
        Loaded(*holding(FutureDatetime, "soon"))
