"""Records the surface of a new release."""

from tests.compat.surface import files
from tests.compat.surface.compare import breaks
from tests.compat.surface.subjects import SUBJECTS, collect


def record() -> None:
    """Adds what is new to `recorded/`. If anything broke, it exits and changes no file."""
    today = {subject: collect(subject) for subject in SUBJECTS}
    recorded = {subject: files.read(subject) for subject in SUBJECTS}
    broken = [f"{s}: {text}" for s in SUBJECTS for text in breaks(recorded[s], today[s])]
    if broken:
        raise SystemExit("\n".join(["The surface was not recorded. Mend these breaks:", *broken]))
    for subject, surface in today.items():
        # Without a break, today has every recorded name. But one run may not show every type.
        for name, facts in recorded[subject].items():
            if "prints" in facts:
                surface[name]["prints"] = facts["prints"]
        files.write(subject, surface)
