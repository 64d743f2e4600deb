"""Times as people write them."""

from __future__ import annotations

import os

import pytest

from ballot.i18n.local_time import BadTime, time_ms, time_of_day, time_text, zone_label, zone_name
from ballot.i18n.machine_zone import machine_zone
from ballot.i18n.numbers import when
from ballot.report.history import history_line
from tests.support.errors import raises


def test_a_time_in_a_zone() -> None:
    assert time_ms(" 2027-01-31T18:00 ", "Europe/Berlin") == 1_801_414_800_000


@pytest.mark.parametrize(
    ("zone", "says"), [("Europe/Berlin", "18:00"), ("", "17:00 UTC"), ("Atlantis", "17:00 UTC")]
)
def test_a_count_has_the_time_of_the_clocks_that_closed_the_vote(zone: str, says: str) -> None:
    assert time_of_day(1_801_414_800_000, zone) == says


@pytest.mark.parametrize(
    ("text", "zone", "problem"),
    [
        ("31.1.2027", "UTC", "is not a time"),
        ("9999-12-31 23:59", "America/New_York", "is not a time"),
        ("2027-03-28 02:30", "Europe/Berlin", "the clocks change"),
        ("2027-01-31 18:00", "Berlin", "unknown time zone"),
    ],
)
def test_what_is_no_time(text: str, zone: str, problem: str) -> None:
    with pytest.raises(BadTime, match=problem):
        time_ms(text, zone)


@pytest.mark.parametrize(
    ("text", "zone", "before", "after"),
    [
        ("2027-10-31 02:30", "Europe/Berlin", "02:00", "03:00"),
        ("2027-10-31 02:00", "Europe/Berlin", "02:00", "03:00"),
        ("2027-10-31 02:59", "Europe/Berlin", "02:00", "03:00"),
        ("2027-04-04 01:45", "Australia/Lord_Howe", "01:30", "02:00"),
        ("2027-10-30 23:30", "America/Nuuk", "23:00", "2027-10-31 00:00"),
    ],
)
def test_an_hour_that_comes_twice(text: str, zone: str, before: str, after: str) -> None:
    """Files and programs get the first one, and officers are asked to write another time."""
    first = time_ms(text, zone)
    with raises(BadTime, f"before {before}", f"{after} or later"):
        time_ms(text, zone, only_once=True)
    end = after if len(after) > 5 else f"{text[:10]} {after}"
    assert time_ms(end, zone, only_once=True) > first


def test_other_hours_come_once() -> None:
    for text in ("2027-10-31 01:59", "2027-10-31 03:00", "2027-03-28 01:59", "2027-03-28 03:00"):
        assert time_ms(text, "Europe/Berlin", only_once=True) == time_ms(text, "Europe/Berlin")


@pytest.mark.parametrize(
    ("name", "spellings"),
    [
        ("Etc/GMT+12", ["AoE", "aoe", "UTC-12", "GMT-12", "utc \N{MINUS SIGN}12:00"]),
        ("Etc/GMT-5", ["UTC+5", "UTC+05", "UTC+0500"]),
        ("Etc/GMT", ["UTC+0", "UTC-00:00"]),
        ("GMT+0", []),
        ("Europe/Berlin", []),
    ],
)
def test_offsets_get_their_iana_names(name: str, spellings: list[str]) -> None:
    assert {zone_name(each) for each in (name, zone_label(name), *spellings)} == {name}


@pytest.mark.parametrize("typed", ["UTC+5:30", "UTC+530", "UTC-13", "UTC+15"])
def test_an_offset_without_a_name_is_refused(typed: str) -> None:
    with pytest.raises(BadTime, match="Asia/Kolkata"):
        zone_name(typed)


def test_times_show_the_true_offset() -> None:
    at = time_ms("2027-01-31 12:00", "UTC")
    assert time_text(at, "Etc/GMT+12") == "2027-01-31 00:00 (UTC-12:00)"
    assert when(at, "Etc/GMT-5").endswith("17:00 (UTC+05:00)")
    assert history_line("opened", at, "", "Etc/GMT-14").zone == "UTC+14:00"


def test_the_variable_tz_is_not_read_as_a_true_offset(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "")
    usual = machine_zone()
    monkeypatch.setenv("TZ", "UTC-12")
    monkeypatch.setattr("tzlocal.unix._cache_tz_name", None)
    assert machine_zone() == usual


@pytest.mark.parametrize("name", ["Asia/Tokyo", ":Asia/Tokyo", "GMT", "EST5EDT"])
def test_the_variable_tz_names_the_zone(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    monkeypatch.setenv("TZ", name)
    assert machine_zone() == name.removeprefix(":")


def test_the_variable_tz_names_a_file(monkeypatch: pytest.MonkeyPatch) -> None:
    file = "/usr/share/zoneinfo/Asia/Tokyo"
    if not os.path.exists(file):
        pytest.skip("this machine has no time zones of its own")
    monkeypatch.setenv("TZ", f":{file}")
    monkeypatch.setattr("tzlocal.unix._cache_tz_name", None)
    assert machine_zone() == "Asia/Tokyo"
