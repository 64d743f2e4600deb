"""`otp.share`: puts a value in shared memory once, for use in many messages.

The value is pickled into a memory file once. Its stand-in pickles as the whole file, as one buffer.
A message recognises that buffer, and passes the file's descriptor instead (see `pickled.to_body`).
Any other pickler copies the buffer, so the stand-in is valid wherever a pickle is.
"""

from __future__ import annotations

import operator
import pickle
from typing import Any, NoReturn, SupportsIndex, cast

from otp.core import pickled, pickling
from otp.core.pickled import MappedBuffers, Pickled, Reduced


def share[T](value: T) -> T:
    """Copies a value to shared memory once, so that many calls can use it without another copy::

        weights = otp.share(numpy.load("weights.npy"))
        results = [model.predict(weights, batch) for batch in batches]

    Returns a stand-in, which can only be sent: as an argument or a result, or inside one. Type
    checkers treat it as the value. Each receiver gets the value as it is now, and may change it
    without affecting others. The memory is freed once the stand-in, its messages and the received
    values are gone, also if their processes are killed.

    Calls to other nodes and to durable actors refuse a stand-in with `Undecodable`. Raises
    TypeError if the value cannot be pickled, and OSError if there is not enough memory.

    A worker of another user also gets `Undecodable` if it sends a stand-in. The value counts
    towards `message_max`, and once towards the 1 GiB of a queue, which takes about 1,000 such
    messages. You can drop the stand-in right after a cast. A received value is an ordinary one:
    other messages do not see changes to it, even in the same process, and sending it copies it
    unless you share it again.

    These are copied after all: values below 320 KiB, masked arrays, arrays of objects, the `args`
    of a child, a state that is handed over, a script's global variables, arguments bound with
    `functools.partial`, and values shared by a process that is short of file descriptors.
    """
    return cast(T, value if isinstance(value, Shared) else Shared(value))


class Shared:
    """Stands for a value in shared memory, and is unpickled as that value."""

    __slots__ = ("_name", "_places", "_view")

    def __init__(self, value: object) -> None:
        self._name = type(value).__name__
        try:
            data, buffers = pickling.in_parts(value, MappedBuffers)
        except Exception as error:  # pickling runs code of the user
            raise TypeError(f"otp.share: the {self._name} cannot be pickled: {error}") from error
        self._view = pickled.to_file(data, buffers, pickle.STOP).share()
        self._places = pickled.places_in(self._view)

    def __repr__(self) -> str:
        return f"<shared {self._name} of {len(self._view)} bytes>"

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(
            f"the result of otp.share has no attribute {name!r}, since it can only be sent; "
            "use the original value in this process"
        )

    def __copy__(self) -> Shared:
        return self

    def __deepcopy__(self, memo: object) -> Shared:
        return self

    def __reduce_ex__(self, protocol: SupportsIndex) -> tuple[Any, ...]:
        # The file travels as one buffer, and the receiver cuts the value's parts out of it.
        has_buffers = operator.index(protocol) >= 5
        contents = pickle.PickleBuffer(self._view) if has_buffers else bytearray(self._view)
        view = Reduced(memoryview, (contents,))
        data = Reduced(operator.getitem, (view, self._places[0]))
        buffers = Reduced(map, (Reduced(getattr, (view, "__getitem__")), self._places[1:]))
        return Pickled.load, (Reduced(Pickled, (data, buffers)),)
