"""Follows examples/model/README.md. The tests share a node: torch imports slowly."""

from __future__ import annotations

import asyncio
import fcntl
import importlib.util
import math
import re
import shutil
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import httpx
import pytest

from tests.shop.deployment import shell_environment
from tests.support.ports import free_ports

pytestmark = [
    pytest.mark.long,
    pytest.mark.xdist_group("model"),
    pytest.mark.skipif(
        importlib.util.find_spec("sentence_transformers") is None,
        reason="needs sentence-transformers: run `make test-libraries`",
    ),
]

ROOT = Path(__file__).resolve().parents[2]
GUIDE = (ROOT / "examples/model/README.md").read_text(encoding="utf-8")
START, DEPLOY = re.findall(r"^```sh\n(.*?)^```$", GUIDE, re.M | re.S)
SECONDS_MAX = 600
CAT = "A cat sleeps."
BAD_TEXT = r"\ud800"  # valid in JSON, but the tokenizer rejects a lone surrogate

# Appended to embedder.py: records imports and batches, and holds batches while `gate` is locked.
PROBE = """
import fcntl
FOLDER = Path(__file__).parent
with open(FOLDER / "imports", "a") as file:
    print("imported", file=file)

def encode(texts, original=encode):
    with open(FOLDER / "gate", "a") as gate, open(FOLDER / "batches", "a") as file:
        fcntl.flock(gate, fcntl.LOCK_SH)
        print(ascii(texts), file=file)
    assert torch.get_num_threads() == 1
    return original(texts)
"""


class Example:
    def __init__(self, folder: Path, runs: str) -> None:
        (port,) = free_ports(1)
        self.folder = folder
        self.url = f"http://127.0.0.1:{port}/embed"
        self.env = shell_environment(runs) | {"PORT": str(port), "HF_HUB_DISABLE_TELEMETRY": "1"}

    def shell(self, script: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["sh", "-ec", f"exec 2>&1\n{script}"],
            cwd=self.folder,
            env=self.env,
            stdout=subprocess.PIPE,
            text=True,
            timeout=SECONDS_MAX,
            check=False,
        )

    def vector(self, text: str) -> list[float]:
        response = httpx.post(self.url, json={"text": text}, timeout=SECONDS_MAX, trust_env=False)
        return response.raise_for_status().json()["vector"]

    async def flood(self, texts: list[str]) -> list[httpx.Response]:
        """Sends all texts at once. The model waits until the first request has been refused."""
        async with httpx.AsyncClient(
            headers={"Content-Type": "application/json"},
            limits=httpx.Limits(max_keepalive_connections=0),
            timeout=SECONDS_MAX,
            trust_env=False,
        ) as client:
            with open(self.folder / "gate", "a") as gate:
                fcntl.flock(gate, fcntl.LOCK_EX)
                requests = [
                    asyncio.create_task(client.post(self.url, content=f'{{"text": "{text}"}}'))
                    for text in texts
                ]
                await asyncio.wait(requests, return_when=asyncio.FIRST_COMPLETED)
            return await asyncio.gather(*requests)

    def write_new_weights(self, factor: float) -> None:
        """Creates `weights-2`, whose last layer multiplies its output by `factor`."""
        from safetensors.numpy import load_file, save_file

        folder = self.folder / "weights-2"
        shutil.rmtree(folder, ignore_errors=True)
        shutil.copytree(self.folder / "weights-1", folder)
        arrays = load_file(self.folder / "weights-1/model.safetensors")
        for part in ("weight", "bias"):
            name = f"encoder.layer.5.output.LayerNorm.{part}"
            arrays[name] = arrays[name] * factor
        save_file(arrays, folder / "model.safetensors", metadata={"format": "pt"})


def similarity(first: list[float], second: list[float]) -> float:
    return round(sum(a * b for a, b in zip(first, second, strict=True)), 3)


@pytest.fixture(scope="module")
def example(tmp_path_factory):
    folder = tmp_path_factory.mktemp("model")
    shutil.copytree(ROOT / "examples/model", folder, dirs_exist_ok=True)
    with open(folder / "embedder.py", "a") as source:
        source.write(PROBE)
    # On a busy machine, held calls would exceed the default timeout.
    api = folder / "api.py"
    api.write_text(api.read_text().replace('"embedder")', f'"embedder", timeout={SECONDS_MAX})'))
    with tempfile.TemporaryDirectory() as runs:
        example = Example(folder, runs)
        try:
            started = example.shell(START)
            assert started.returncode == 0, started.stdout
            yield example
        finally:
            example.shell("otp stop")


def test_similar_texts_get_similar_vectors(example):
    cat = example.vector(CAT)
    assert similarity(cat, example.vector("A kitten takes a nap.")) > 0.5
    assert similarity(cat, example.vector("Interest rates rose.")) < 0.2


def test_restarted_workers_do_not_load_the_model_again(example):
    imports = (example.folder / "imports").read_text()
    restarted = example.shell("otp restart --rolling embedder")
    assert restarted.returncode == 0, restarted.stdout
    assert len(example.vector(CAT)) == 384
    assert (example.folder / "imports").read_text() == imports


def test_only_bad_inputs_and_the_excess_fail(example):
    expected = {text: example.vector(text) for text in (CAT, "Interest rates rose.")}
    capacity = 2 * 32 + 64
    texts = [*expected] * (capacity // 2) + [CAT]
    texts[20] = BAD_TEXT
    texts[50] = BAD_TEXT
    responses = asyncio.run(example.flood(texts))

    accepted = [pair for pair in zip(texts, responses, strict=True) if pair[1].status_code != 503]
    assert len(accepted) == capacity
    for text, response in accepted:
        if text == BAD_TEXT:
            assert response.status_code == 422
        else:
            assert similarity(response.json()["vector"], expected[text]) == 1
    batches = (example.folder / "batches").read_text().splitlines()
    assert any(BAD_TEXT in batch and "', '" in batch for batch in batches)


@pytest.mark.parametrize("factor", [math.nan, -1], ids=["broken", "good"])
def test_only_good_weights_are_deployed_and_no_request_fails(example, factor):
    old = example.vector(CAT)
    example.write_new_weights(factor)
    with ThreadPoolExecutor(1) as executor:
        deploy = executor.submit(example.shell, DEPLOY)
        while wait([deploy], timeout=0.2).not_done:
            assert similarity(old, example.vector(CAT)) in (1, factor)
    result = deploy.result()

    similarities = {similarity(old, example.vector(CAT)) for _ in range(4)}
    if math.isnan(factor):
        assert result.returncode != 0
        assert "Check its weights" in result.stdout
        assert similarities == {1}
    else:
        assert result.returncode == 0, result.stdout
        assert similarities == {-1}
