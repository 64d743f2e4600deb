"""A class counts as new only if the disk has it, and the saved sources do not."""

from __future__ import annotations

import pytest

from otp.releases.definitions import is_only_on_disk

CLASS = "class Mailer: ..."


@pytest.mark.parametrize(
    ("saved", "on_disk", "is_new"),
    [
        (None, CLASS, True),
        ("# Mailer\ndef send():\n    Mailer = 1", CLASS, True),
        ("from . import *", "from .smtp import *", True),
        ("", "", False),
        ("", "class Mailer(", False),
        ("if True:\n    class Mailer: ...", CLASS, False),
        ("from .smtp import *", CLASS, False),
        ("from other import Sender as Mailer", CLASS, False),
        ("Mailer = create()", CLASS, False),
    ],
)
def test_which_classes_are_new(disk, saved, on_disk, is_new) -> None:
    disk.write("app/mail/smtp.py", text=CLASS)
    if saved is not None:
        disk.write("app/mail/__init__.py", text=saved)
    code = disk.save()
    disk.write("app/mail/__init__.py", text=on_disk)
    assert is_only_on_disk(code, "mail", "Mailer") is is_new
    assert not is_only_on_disk(code, "json", "JSONDecoder")
