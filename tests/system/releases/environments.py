"""Virtual environments that need no network."""

from __future__ import annotations

import sysconfig
import venv
from pathlib import Path

import otp


def make_venv(folder: Path, *, has_otp: bool = True, **libraries: str) -> Path:
    """Creates `folder/.venv` with these sources as modules, and returns its site-packages."""
    venv.create(folder / ".venv", symlinks=True)
    (site,) = folder.glob(".venv/lib/python*/site-packages")
    if has_otp:
        shared = [Path(otp.__file__).parent.parent, sysconfig.get_path("purelib")]
        (site / "shared.pth").write_text("".join(f"{path}\n" for path in shared))
    for name, source in libraries.items():
        (site / f"{name}.py").write_text(source)
    return site
