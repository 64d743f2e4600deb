"""The messages about missing data. Commands send theirs to the front, which checks their rights."""

from __future__ import annotations

from otp.core.errors import Undecodable
from otp.core.messages import Message, Request
from otp.telemetry.durable_health import DATA_REMEDY, DataState

NO_DATA = "the child has `protect`, and its data is missing"


def no_data(child: str) -> str:
    """Returns why a child that is `missing` or `held` refuses a call."""
    return f"{NO_DATA}; {DATA_REMEDY.format(child)}"


def is_no_data(error: Undecodable) -> bool:
    return error.problem.startswith(NO_DATA)


class DataStatus(Message, frozen=True, tag="otp.DataStatus"):
    """Says whether a child's data is present. `id` identifies the data across all nodes."""

    state: DataState = "present"
    id: str = ""
    is_accepted: bool = False
    earlier: int = 0
    """In the state `other`: the reply to `SeeData`."""


class GetDataStatus(Request[DataStatus], frozen=True, tag="otp.GetDataStatus"):
    """Returns the `DataStatus` of a child.

    With `accepted_on`, the receiver first asks that node whether the data was accepted.
    """

    accepted_on: str = ""


class CreateData(Request[None], frozen=True, tag="otp.CreateData"):
    """Creates the folder of a child whose data is `missing`. Otherwise it does nothing."""


class AcceptData(Request[str], frozen=True, tag="otp.AcceptData"):
    """Declares the present data to be the right one. Returns why it cannot do so yet, or ""."""


DataRequest = CreateData | AcceptData | GetDataStatus
