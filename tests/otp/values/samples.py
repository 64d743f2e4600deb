"""Values that msgspec alone cannot handle, and actors that take them."""

import dataclasses
import enum
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime, time, timedelta, timezone
from decimal import Decimal
from ipaddress import IPv4Address, IPv6Network
from pathlib import Path, PureWindowsPath
from typing import Annotated, Generic, Literal, NamedTuple, NewType, NotRequired, TypedDict, TypeVar
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import msgspec
import numpy as np
import pydantic
from numpy.typing import NDArray
from pydantic import BaseModel, Field

import otp
from otp.durable.classes.state import Loaded

T = TypeVar("T")
BERLIN = ZoneInfo("Europe/Berlin")
TWICE = datetime(2027, 10, 31, 2, 30, fold=1, tzinfo=BERLIN)
OFFSET = datetime.fromisoformat("2027-05-01T20:00+02:00")
FILE = Path("a/b")
ROUNDED = pydantic.PlainSerializer(lambda number: round(number))  # noqa: PLW0108


def with_field(annotation, default=None):
    fields = {"__annotations__": {"value": annotation}, "value": default}
    return type("Box", (otp.Durable,), fields)


def saved(cls, value):
    loaded = Loaded(cls, None)
    loaded.object.value = value
    return loaded.changed_state()


class Address(BaseModel):
    city: str
    floor: int = 0


class Cat(BaseModel):
    kind: Literal["cat"] = "cat"
    born: datetime | None = None


class Dog(BaseModel):
    kind: Literal["dog"] = "dog"
    born: datetime | None = None


class Size(enum.Enum):
    SMALL = "s"


@dataclasses.dataclass
class Slot(Generic[T]):
    content: T
    more: list[T] = dataclasses.field(default_factory=list)


class FileSlot(Slot[Path]):
    pass


class Customer(BaseModel, extra="allow", use_enum_values=True):
    full_name: str = Field("", validation_alias="fullName", serialization_alias="NAME")
    first: int = Field(0, validation_alias=pydantic.AliasPath("numbers", 0))
    id: UUID = Field(default_factory=uuid4)
    hidden: str = Field("", exclude=True)
    size: Size = Size.SMALL
    owes: Annotated[Decimal, ROUNDED] = Decimal(0)
    site: pydantic.HttpUrl | None = None
    seen: pydantic.AwareDatetime | None = None
    homes: list[Address] = []
    pets: list[Annotated[Cat | Dog, Field(discriminator="kind")]] = []
    friend: Customer | Address | str | None = None
    _visits: int = 0


class Batch(BaseModel, arbitrary_types_allowed=True, strict=True):
    pixels: np.ndarray
    pair: tuple[int, Path]
    recent: deque[datetime]
    words: Counter[str]
    groups: defaultdict[str, list[int]]
    slot: Slot[Address]


class Upload(BaseModel):
    content: pydantic.Base64Bytes
    options: pydantic.Json[list[int]]
    sender: Address
    seconds: Annotated[float, ROUNDED] = 1.5


class Page(BaseModel, Generic[T]):
    items: list[T]


class Tag(BaseModel, frozen=True):
    name: str


class Copied(msgspec.Struct, tag=True, rename="camel"):
    to_file: Path
    parts: list[Copied | Planned] = []


class Planned(msgspec.Struct, tag=True):
    at: datetime


class Row(msgspec.Struct, tag=True, array_like=True):
    file: Path


class Stamp(NamedTuple):
    file: Path
    at: datetime


class Options(TypedDict):
    file: NotRequired[Path]


class Money:
    def __init__(self, cents):
        self.cents = cents

    def __repr__(self):
        return f"Money({self.cents})"


otp.add_type(Money, int, dump=lambda money: money.cents, load=Money)

Pet = pydantic.RootModel[Cat | Dog]
BONN = Address(city="Bonn")
SAMPLES = {
    "offset": (datetime, OFFSET),
    "named_offset": (datetime, OFFSET.replace(tzinfo=timezone(timedelta(hours=2), "CEST"))),
    "zone": (datetime, TWICE),
    "zone_utc": (datetime, OFFSET.astimezone(ZoneInfo("UTC"))),
    "skipped_hour": (datetime, datetime(2027, 3, 28, 2, 30, tzinfo=BERLIN)),
    "odd_offset": (datetime, datetime(1850, 1, 1, 0, 0, 0, 5, tzinfo=BERLIN)),
    "folds": (list[datetime], [TWICE.replace(tzinfo=None), TWICE.replace(tzinfo=UTC)]),
    "time": (time, time(9, tzinfo=BERLIN)),
    "path": (Path, FILE),
    "wrapped": (Annotated[Sequence[NewType("File", Path)], "note"], [FILE]),
    "windows": (PureWindowsPath, PureWindowsPath("C:/a")),
    "ip": (Mapping[IPv4Address, IPv6Network], {IPv4Address("127.0.0.1"): IPv6Network("::1/128")}),
    "deque": (deque[tuple[int, int]], deque([(1, 2)])),
    "bounded": (deque[Path], deque([FILE], 3)),
    "counter": (Counter[str], Counter("aab")),
    "ordered": (OrderedDict[Stamp, set[Path]], OrderedDict({Stamp(FILE, TWICE): {FILE}})),
    "groups": (defaultdict[str, list[Size]], defaultdict(list, a=[Size.SMALL])),
    "generic": (tuple[Slot[datetime], FileSlot], (Slot(TWICE, [OFFSET]), FileSlot(FILE))),
    "structs": (Copied | Planned, Copied(FILE, [Planned(TWICE), Copied(FILE)])),
    "row": (Row | int, Row(FILE)),
    "typed_dict": (Options, {"file": FILE}),
    "model": (Address, BONN),
    "page": (Page[Address], Page[Address](items=[BONN])),
    "tags": (frozenset[Tag], frozenset({Tag(name="a")})),
    "root": (Pet, Pet(Dog(born=TWICE))),
    "customer": (
        Customer,
        Customer(
            fullName="Ann", numbers=[7], hidden="x", owes="1.25", site="https://example.org/a",
            seen=TWICE, pets=[Dog(born=OFFSET), Cat()], friend=Customer(friend=BONN), extra=[1],
        ),
    ),
    "batch": (
        Batch,
        Batch(
            pixels=np.eye(2), pair=(1, FILE), recent=deque([TWICE], 2), words=Counter("a"),
            groups=defaultdict(list, a=[1]), slot=Slot(BONN),
        ),
    ),
    "upload": (Upload, Upload(content=b"/w==", options="[1]", sender=BONN)),
    "array": (NDArray[np.int16], np.array([[1, 2], [3, 4]], "<i2", order="F")),
    "arrays": (
        list[np.ndarray],
        [
            np.array([np.nan], ">f4"), np.arange(6)[::-2], np.zeros((0, 3)), np.array(1j),
            np.array(["é", "abc"]), np.array(["2027-05", "NaT"], "M8[M]"),
        ],
    ),
    "scalar": (np.float32, np.float32(0.5)),
    "scalars": (
        tuple[np.uint64, np.bool_, np.str_, np.datetime64, np.floating, np.float32],
        (
            np.uint64(2**64 - 1), np.True_, np.str_("a"), np.datetime64("2027-05-01"),
            np.float64("nan"), np.float32(0.1),
        ),
    ),
    "added": (dict[str, Money], {"a": Money(5)}),
}  # fmt: skip

Everything = tuple[*(annotation for annotation, _ in SAMPLES.values())]
EVERYTHING = tuple(value for _, value in SAMPLES.values())


class Mirror(otp.Actor):
    kept = None

    def keep(self, type: Everything | None) -> Everything | None:
        earlier, self.kept = self.kept, type
        return earlier

    def twice(self, value: Everything) -> Iterator[Everything]:
        yield from (value, value)

    def echo(
        self, home: Address, data: NDArray[np.float32], files: deque[Path], at: datetime
    ) -> tuple[Address, np.ndarray, deque[Path], datetime]:
        return home, data.T, deque(files, 5), at


class Vault(otp.Durable):
    kept: Everything | None = None
    homes: deque[Address] = deque()  # noqa: RUF012 (each key gets a copy)
    echo = Mirror.echo

    def put(self, value: Everything) -> None:
        self.kept = value

    def get(self) -> Everything | None:
        return self.kept

    def hand_over(self, key: str) -> None:
        self.otp.later(Vault, "vaults", key=key).put(self.kept)

    def move(self, home: Address) -> deque[Address]:
        self.homes.append(home)
        self.homes[0].floor += 1
        if not home.city:
            raise ValueError("no city")
        return self.homes
