"""A durable class that saves values of all supported types, in every place that can hold one."""

import math

import otp
from tests.otp.values.samples import SAMPLES

Values = tuple[*(annotation | None for annotation, _ in SAMPLES.values())]
Load = tuple[str, bytes, dict[int, float], Values]


class Hoard(otp.Durable):
    load: Load | None = None

    def keep(self, load: Load) -> Load:
        self.load = load
        return load

    @otp.method(timeout=math.inf)
    def endless(self, load: Load) -> None: ...

    @otp.method(timeout=1e300)
    def slow(self, load: Load) -> None: ...

    def refuse(self, load: Load) -> None:
        raise ValueError(load[0])

    def forget(self, load: Load) -> None:
        self.otp.delete()

    def plan(
        self, load: Load, to: str, method: str, after: float, retry: bool, name: str | None
    ) -> None:
        later = self.otp.later(Hoard, to, key=self.otp.key, after=after, retry=retry, name=name)
        getattr(later, method)(load)


class SecondHoard(Hoard, version=2, upgrade=lambda saved, version: saved):
    pass
