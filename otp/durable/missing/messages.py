"""The messages about missing data. Commands send theirs to the front, which checks their rights."""

from __future__ import annotations

from typing import Literal, TypeAlias

from otp.core.errors import Undecodable
from otp.core.messages import Message, Request
from otp.core.text import shell_word
from otp.telemetry.durable_health import DATA_REMEDY, ON_OVERLAY, OVERLAY_REMEDY, DataState

Hold: TypeAlias = Literal["", "protect", "other", "overlay"]
"""Why a child runs no call: it has `protect` and no accepted folder, its node remembers other data,
or its folder is among a container's own files."""

NO_DATA = "the child has `protect`, and its data is missing"
OTHER_DATA = "the child's data is missing: its node has seen other data than its folder has now"
HOLD_TEXTS = (NO_DATA, OTHER_DATA, ON_OVERLAY)
"""Each refusal of `no_data` begins with one of these."""


def no_data(child: str, hold: str = "protect") -> str:
    """Returns why a child refuses a call, for a `Hold`."""
    if hold == "overlay":
        return f"{ON_OVERLAY}; {OVERLAY_REMEDY.format(shell_word(child))}"
    return f"{OTHER_DATA if hold == 'other' else NO_DATA}; {DATA_REMEDY.format(shell_word(child))}"


def is_no_data(error: Undecodable) -> bool:
    return error.problem.startswith(HOLD_TEXTS)


class DataStatus(Message, frozen=True, tag="otp.DataStatus"):
    """Says whether a child's data is present. `id` identifies the data across all nodes."""

    state: DataState = "present"
    id: str = ""
    is_accepted: bool = False
    earlier: int = 0
    """In the state `other`: the reply to `SeeData`."""
    hold: Hold = ""
    """Empty in the state `present`. See also `otp.durable.previous_release`."""


class GetDataStatus(Request[DataStatus], frozen=True, tag="otp.GetDataStatus"):
    """Returns the `DataStatus` of a child.

    With `accepted_on`, the receiver first asks that node whether the data was accepted.
    """

    accepted_on: str = ""


class CreateData(Request[None], frozen=True, tag="otp.CreateData"):
    """Creates the folder of a child whose data is `missing`. Otherwise it does nothing."""


class AcceptData(Request[str], frozen=True, tag="otp.AcceptData"):
    """Declares the present data to be the right one. Returns why it cannot do so yet, or "".

    It also accepts an overlay, but only on the node that gets it.
    """


DataRequest = CreateData | AcceptData | GetDataStatus
