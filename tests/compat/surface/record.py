"""Records the surface of a release: all subjects, or those named on the command line."""

import sys
from collections.abc import Sequence

from tests.compat.surface import files
from tests.compat.surface.compare import unlisted_breaks
from tests.compat.surface.subjects import SUBJECTS, collect


def record(subjects: Sequence[str] = ()) -> None:
    """Brings `recorded/` up to date. After a break without an upgrade step, it changes no file."""
    subjects = subjects or list(SUBJECTS)
    today = {subject: collect(subject) for subject in subjects}
    recorded = {subject: files.read(subject) for subject in subjects}
    broken = [f"{s}: {t}" for s in subjects for t in unlisted_breaks(s, recorded[s], today[s])]
    if broken:
        raise SystemExit("\n".join(["The surface was not recorded. Mend these breaks:", *broken]))
    for subject, surface in today.items():
        # One run may not show every type.
        for name, facts in recorded[subject].items():
            if "prints" in facts and name in surface:
                surface[name]["prints"] = sorted(
                    {*facts["prints"], *surface[name].get("prints", ())}
                )
        files.write(subject, surface)


if __name__ == "__main__":
    record(sys.argv[1:])
