"""Follows "PHP behind nginx" in docs/otp/deploy.md, with the real nginx and php-fpm."""

from __future__ import annotations

import os
import tempfile
import threading
import urllib.error
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.docs.recipes import SECONDS_MAX, Machine, recipe
from tests.support.ports import ports_in_a_row
from tests.support.process_settings import umask
from tests.support.proxies import installed, nginx_with

PAGE = "deploy.md"
PHP_FPM = max(Path("/usr/sbin").glob("php-fpm*"), default=None)
NOBODY = 65534
INDEX = """<?php
require __DIR__ . '/../version.php';
usleep(20000);  // so that requests are in progress at each step of a deploy
http_response_code(file_exists(__DIR__ . '/../broken') ? 500 : 200);
echo opcache_get_status()['opcache_enabled'] ? "{version} " . VERSION : 'no OPcache';
"""

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not (PHP_FPM and installed("nginx")), reason="needs php-fpm and nginx"),
]


class Shop:
    """The files of the recipe, with three releases. The first one is current."""

    def __init__(self, folder, runs):
        self.machine = Machine(folder, runs)
        self.folder = folder
        self.port = ports_in_a_row(2)
        self.prefix = ""
        for version in (1, 2, 3):
            release = folder / f"releases/{version}"
            (release / "public").mkdir(parents=True)
            (release / "public/index.php").write_text(INDEX.format(version=version))
            (release / "public/style.css").write_text(str(version))
            (release / "version.php").write_text(f"<?php const VERSION = {version};")
            for file in release.rglob("*.php"):
                os.utime(file, (1e9, 1e9))  # OPcache skips new files, and compares only times
        (folder / "current").symlink_to("releases/1")
        (folder / "php-fpm.conf").write_text(self.block("pm.max_children"))
        self.machine.write_tree(self.block("FPM_SOCKETS"))

    def block(self, words):
        text = recipe(PAGE, words).replace("127.0.0.1:80/", f"127.0.0.1:{self.port}/")
        return (
            text.replace("listen 80", f"listen 127.0.0.1:{self.port}")
            .replace(":9000", f":{self.port + 1}")
            .replace("/usr/sbin/php-fpm8.2", str(PHP_FPM))
            .replace("/srv/shop", str(self.folder))
        )

    def otp(self, words):
        return self.machine.attempt(f"{self.prefix} otp {words}")

    def succeeds(self, words):
        self.machine.type(f"{self.prefix} otp {words}")

    def get(self, path="/cart?item=tea"):
        browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            answer = browser.open(f"http://127.0.0.1:{self.port}{path}", timeout=SECONDS_MAX)
        except urllib.error.HTTPError as error:
            answer = error
        with answer:
            return answer.status, answer.read().decode()

    @contextmanager
    def visitors(self):
        """Sends requests during the block, and counts the answers."""
        answers = Counter()
        is_over = threading.Event()

        def visit():
            seen = [self.get()]
            while not is_over.is_set():
                seen.append(self.get())
            return [*seen, self.get()]

        with ThreadPoolExecutor() as threads:
            visits = [threads.submit(visit) for _ in range(3)]
            try:
                yield answers
            finally:
                is_over.set()
        for one in visits:
            answers.update(one.result())


@pytest.fixture
def shop():
    with ExitStack() as stack:
        # Unlike `tmp_path`, these can be opened to other users.
        folder, runs, nginx = (
            Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="otp"))) for _ in range(3)
        )
        folder.chmod(0o755)
        with umask(0o022):
            made = Shop(folder, str(runs))
        (nginx / "fastcgi_params").symlink_to("/etc/nginx/fastcgi_params")
        stack.enter_context(nginx_with(made.block("fastcgi_pass"), nginx, made.port))
        stack.callback(made.otp, "stop")
        yield made


def follow_the_recipe(shop):
    shop.succeeds("run --wait")
    assert shop.get() == (200, "1 1")

    with shop.visitors() as answers:
        shop.succeeds("deploy releases/2")
    assert set(answers) - {(200, "1 1")} == {(200, "2 2")}
    assert shop.get("/style.css") == (200, "2")

    (shop.folder / "releases/3/broken").touch()
    with shop.visitors() as answers:
        failed = shop.otp("deploy releases/3")
    assert failed.returncode == 1 and "liveness probe failed" in failed.stdout
    assert f"{shop.folder}/current" not in failed.stdout
    assert (500, "3 3") in answers
    assert shop.get() == (200, "2 2")

    (shop.folder / "releases/2/broken").touch()
    with shop.visitors():
        shop.succeeds("rollback")
    assert shop.get() == (200, "1 1")
    assert shop.get("/style.css") == (200, "1")


def test_a_good_release_passes_and_a_broken_one_is_undone(shop):
    follow_the_recipe(shop)


@pytest.mark.skipif(os.getuid() != 0, reason="only root can become another user")
@pytest.mark.very_long
def test_the_recipe_needs_no_root(shop):
    shop.machine.type(f'chown -hR {NOBODY}:{NOBODY} . "$OTP_RUNS_DIR"')
    shop.prefix = f"setpriv --reuid {NOBODY} --regid {NOBODY} --clear-groups"
    if shop.otp("--version").returncode:
        pytest.skip("other users cannot run this checkout")
    follow_the_recipe(shop)
