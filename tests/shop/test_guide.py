"""Types the commands of examples/shop/README.md for one node into a copy of the shop."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack

import pytest

from tests.shop.deployment import PATIENCE_SECONDS, shell_environment
from tests.shop.editions import EXAMPLE, FILES, replaced
from tests.shop.year import pause, wait_for
from tests.support.ports import free_ports

GUIDE = EXAMPLE / "README.md"
BLOCK = re.compile(r"^```(sh|console|python)\n(.*?)^```$", re.M | re.S)


@pytest.mark.long
@pytest.mark.very_long
def test_the_guide_works_under_load(otp_disk_path):
    pytest.importorskip("fastapi")
    folder = otp_disk_path
    for file in FILES:
        shutil.copy(file, folder)
    (port,) = free_ports(1)
    text = GUIDE.read_text(encoding="utf-8")
    (_, start), *blocks = BLOCK.findall(text[: text.index("## Three nodes")])

    def shell(script: str) -> str:
        done = subprocess.run(
            ["sh", "-ec", f"exec 2>&1\n{script}"],
            cwd=folder,
            env=shell_environment(runs) | {"PORT": str(port)},
            stdout=subprocess.PIPE,
            text=True,
            timeout=PATIENCE_SECONDS,
            check=False,
        )
        assert done.returncode == 0, f"{script}\n{done.stdout}"
        return done.stdout

    def shows(command: str, text: str) -> None:
        """Repeats a command, with pauses since each start is expensive."""
        wait_for(lambda: text in shell(f"{command} || true") or pause(2), what=command)

    with tempfile.TemporaryDirectory() as runs, ExitStack() as cleanup:
        shell(start)
        cleanup.callback(shell, "otp stop")
        words = [sys.executable, "load.py", f"http://127.0.0.1:{port}"]
        load = cleanup.enter_context(subprocess.Popen(words, cwd=folder, stdout=subprocess.DEVNULL))
        cleanup.callback(load.kill)
        orders = wait_for(lambda: {*shell("otp durable orders --keys").split()})
        for language, code in blocks:
            if language == "python":
                source = (folder / "shop.py").read_text()
                (folder / "shop.py").write_text(replaced(source, "class Order(otp.Durable):", code))
            elif language == "sh":
                shell(code)
            else:
                for command, output in re.findall(r"\$ (.*)\n(\.\.\..*)?", code):
                    shows(command, output.strip(". "))
        assert orders < {*shell("otp durable orders --keys").split()}
        assert '"email"' in shell(f"otp call via:orders:{min(orders)} read")
        shell("otp status")
