"""Builds the shop's image as a folder. It follows the Containerfile without a container engine."""

from __future__ import annotations

import shutil
import sys
import tomllib
from pathlib import Path

from tests.server.image import CHECKOUT, PYTHON, add_python, debian, run, unpack
from tests.shop.editions import Edition, replaced
from tests.system.singletons import witness

MANIFESTS = CHECKOUT / "deploy" / "kubernetes"
BASE = f"docker.io/library/python:{PYTHON}-slim"
BASE_PACKAGES = "passwd"
"""A Debian with these packages takes the place of `BASE`, so that no registry is needed."""
PATH = "/usr/local/bin:/usr/sbin:/usr/bin"
WORKDIR = "/app"
OUTSIDE = "/outside"
"""A folder that all pods share under the stand-in, for the provider and for the witnesses."""
HOLD_SECONDS = 4

WITNESSES = """\
  - {id: witness, start: "witness:Witness", args: {label: single}, singleton: true}
  - {id: keys, start: "witness:Witness", per_key: {idle: 30s}, singleton: true}
"""
ROUTES = """

from witness import Witness


@app.get("/witness/{label}")
async def witness(label: str, request: Request) -> str:
    node = request.state.node
    if label == "single":
        return await node.ref(Witness, "witness").node()
    return await node.ref(Witness, "keys", key=label).node()


@app.get("/edition")
async def edition(request: Request) -> int:
    return await request.state.node.ref(Order, "orders", key="edition").edition()
"""


def build(root: Path, *, cache: Path) -> None:
    unpack(debian(cache, BASE_PACKAGES), root)
    add_python(root)
    _download_wheels(root / "wheels")
    text = (MANIFESTS / "image" / "Containerfile").read_text().replace("\\\n", "")
    workdir = "/"
    for line in text.splitlines():
        instruction, _, rest = line.partition(" ")
        match instruction:
            case "FROM":
                assert rest == BASE, f"the test has no substitute for {rest}"
            case "WORKDIR":
                workdir = rest
                inside(root, workdir).mkdir(exist_ok=True)
            case "COPY":
                *sources, target = rest.split()
                for source in sources:
                    _copy(CHECKOUT / source, inside(root, Path(workdir, target)), target)
            case "RUN":
                offline = ("PIP_NO_INDEX=1", "PIP_FIND_LINKS=/wheels")
                run(
                    "chroot",
                    root,
                    "env",
                    "-iC",
                    workdir,
                    f"PATH={PATH}",
                    *offline,
                    "sh",
                    "-c",
                    rest,
                )
            case _:  # the manifests set the user and the command
                assert instruction in ("", "#", "USER", "CMD"), f"the test cannot follow: {line}"
    assert workdir == WORKDIR
    shutil.rmtree(root / "wheels")


def with_witnesses(root: Path, target: Path, edition: Edition) -> Path:
    """Copies an image, with another edition of the shop and two singletons that record starts."""
    run("cp", "--archive", "--link", root, target)
    app = inside(target, WORKDIR)
    shutil.rmtree(app)
    shutil.copytree(inside(root, WORKDIR), app)
    shutil.copy(witness.__file__, app)
    edit(app / "witness.py", "NAME", "POD")
    edit(app / "witness.py", 'os.environ["WITNESS_DIR"]', f'"{OUTSIDE}"')
    (app / "shop.py").write_text(edition.source())
    edit(app / "shop.py", 'os.environ.get("HOLD_SECONDS", "120")', str(HOLD_SECONDS))
    edit(app / "provider.py", 'os.environ.get("PROVIDER", "provider")', f'"{OUTSIDE}/provider"')
    edit(app / "supervisors.yaml", "  - id: web", WITNESSES + "  - id: web")
    with (app / "web.py").open("a") as file:
        file.write(ROUTES)
    return target


def inside(root: Path, path: str | Path) -> Path:
    """Returns where the host finds an absolute path of the image."""
    return root / Path(path).relative_to("/")


def edit(file: Path, old: str, new: str) -> None:
    text = replaced(file.read_text(), old, new)
    file.unlink()  # other images may share it
    file.write_text(text)


def _copy(source: Path, target: Path, written: str) -> None:
    if source.is_dir():
        shutil.copytree(source, target, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    else:
        (target if written.endswith("/") else target.parent).mkdir(parents=True, exist_ok=True)
        shutil.copy(source, target)


def _download_wheels(target: Path) -> None:
    settings = tomllib.loads((CHECKOUT / "deploy/otp-only/pyproject.toml").read_text())
    run(
        *(sys.executable, "-m", "pip", "download", "--quiet", "--disable-pip-version-check"),
        *("--only-binary=:all:", f"--python-version={PYTHON}", f"--dest={target}"),
        "--constraint=requirements.lock",
        *settings["build-system"]["requires"],
        *settings["project"]["dependencies"],
        *("fastapi", "uvicorn"),
    )
