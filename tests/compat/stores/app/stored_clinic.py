"""A user's durable actors, written against 6158690a. Archives depend on each name and field."""

import dataclasses
import functools
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import datetime, timedelta, timezone
from fractions import Fraction
from ipaddress import IPv4Address
from pathlib import Path
from zoneinfo import ZoneInfo

import numpy
import pydantic

import otp

otp.add_type(Fraction, str, dump=str, load=Fraction)
doctor = ContextVar("doctor", default="nobody")


class Doctor(otp.CallHook):
    def send(self, method, headers):
        headers["doctor"] = doctor.get()

    @contextmanager
    def run(self, method, headers):
        doctor.set(headers.get("doctor", "nobody"))
        yield


def setup() -> None:
    otp.add_hook(Doctor())
    sys.tracebacklimit = 0  # saved exceptions would have the paths of the machine that made them


class Away(Exception):
    pass


class Visit(pydantic.BaseModel):
    at: datetime
    room: int = pydantic.Field(alias="roomNumber")
    note: str = ""


@dataclasses.dataclass
class Chart:
    visits: deque[Visit]
    times: list[datetime]
    scan: numpy.ndarray
    weight: numpy.float32
    file: Path
    monitor: IPv4Address
    pills: Counter[str]
    steps: OrderedDict[str, int]
    readings: defaultdict[str, list[int]]
    dose: Fraction

    def described(self) -> list[object]:
        """Has what `==` overlooks: types, zones, `fold`, `maxlen`, and which fields were set."""
        return [
            repr(self),
            self.scan.flags.f_contiguous,
            [sorted(one.model_fields_set) for one in self.visits],
        ]


def signed(method):
    """Supplies the first argument, and takes a keyword of its own."""

    @functools.wraps(method)
    def wrapper(self, *args, urgent=False, **kwargs):
        return method(self, doctor.get() + "!" * urgent, *args, **kwargs)

    return wrapper


class FirstPatient(otp.Durable):
    email: str = ""

    def register(self, address: str) -> None:
        self.email = address


def upgrade(saved: dict, version: int) -> dict:
    """Fails for a state that has been upgraded before."""
    saved["contact"] = f"mailto:{saved.pop('email')}"
    return saved


class Patient(otp.Durable, version=2, upgrade=upgrade):
    contact: str = ""
    chart: Chart | None = None
    is_here: bool = False
    letters: list[str] = []  # noqa: RUF012

    def register(self, address: str) -> str:
        self.contact = address
        return address

    def get_contact(self) -> str:
        return self.contact

    def file(self, chart: Chart) -> bool:
        is_first = self.chart is None
        self.chart = chart
        return is_first

    def get_chart(self) -> Chart | None:
        return self.chart

    def arrive(self) -> None:
        self.is_here = True

    def tell(self, text: str) -> None:
        """Calls stay pending or failed until the patient arrives, whatever the clock says."""
        if not self.is_here:
            raise Away(text, (1, 2))
        self.letters.append(text)

    @signed
    def invite(self, by: str, visit: Visit) -> None:
        self.tell(f"{by} {visit.at.tzinfo} {visit.room}")

    def page(self) -> None:
        if not self.is_here:
            raise otp.NoProcess(what="call", to="pager")

    def get_letters(self) -> list[str]:
        return self.letters

    def write_to(self, to: str, text: str, retry: bool) -> None:
        self.otp.later(Patient, "patients", key=to, retry=retry).tell(text)

    def refer(self, to: str, visit: Visit) -> None:
        doctor.set("Dr Öz")
        self.otp.later(Patient, "patients", key=to, retry=True).invite(visit, urgent=True)

    def remind(self, name: str) -> None:
        self.otp.later(
            Patient, "patients", key=self.otp.key, name=name, after=timedelta(seconds=1), retry=True
        ).tell(name)

    def forget(self, name: str) -> None:
        self.otp.cancel(name)


BERLIN = ZoneInfo("Europe/Berlin")
VISIT = Visit(at=datetime(2020, 5, 1, 9, tzinfo=BERLIN), roomNumber=7)
CHART = Chart(
    deque([VISIT], maxlen=3),
    [
        datetime(2020, 10, 25, 2, 30, tzinfo=BERLIN, fold=1),
        datetime(2020, 1, 1, tzinfo=timezone(timedelta(hours=5, minutes=30))),
        datetime(2020, 7, 1, tzinfo=timezone(timedelta(hours=2), "CEST")),
    ],
    numpy.asfortranarray(numpy.arange(6, dtype="<f4").reshape(2, 3)),
    numpy.float32(61.5),
    Path("scans/Zoë.png"),
    IPv4Address("192.0.2.7"),
    Counter(red=2, blue=1),
    OrderedDict(wash=1, cut=2),
    defaultdict(list, pulse=[60, 72]),
    Fraction(1, 3),
)
