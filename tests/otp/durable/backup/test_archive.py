"""The file of `otp durable --backup` after a copy that has ended early."""

import json
import os
from collections import Counter
from zipfile import ZIP_DEFLATED, ZipFile

import pytest

import otp
from otp.durable.backup import archive
from otp.durable.backup.lines import lines_of


@pytest.mark.parametrize("warning", [b"", b"missing_data 1 accounts\n"], ids=["plain", "warning"])
def test_a_backup_that_is_cut_at_any_byte_is_refused(tmp_path, warning):
    file = tmp_path / "all.zip"
    manifest = {"otp_durable_backup": 1, "time": "2027-01-01T00:00:00Z", "children": ["accounts"]}
    with ZipFile(file, "w", ZIP_DEFLATED) as backup:
        backup.comment = warning
        backup.writestr(archive.MANIFEST, json.dumps(manifest))
        backup.writestr("accounts.jsonl", b"".join(lines_of("accounts", [], Counter())))

    whole = file.stat().st_size
    for size in reversed(range(whole + 30)):  # padding, as from a tape, does no harm
        os.truncate(file, size)
        # A node without children checks the whole file, and only then finds nothing to restore.
        problem = "is truncated" if size < whole else "has none of the children"
        with pytest.raises(otp.OtpError, match=problem):
            archive.restore(lambda *_: pytest.fail("the node was asked"), [], str(file))
