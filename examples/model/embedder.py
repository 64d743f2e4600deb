"""An actor that turns texts into vectors. Calls that arrive together run as one batch."""

import asyncio
import logging
import os
from pathlib import Path
from typing import TypeAlias

# If numexpr is installed, the imports below load it, and its threads would prevent sharing.
os.environ["NUMEXPR_MAX_THREADS"] = "1"

import numpy
import torch
import transformers
from sentence_transformers import SentenceTransformer

import otp

BATCH_WAIT_SECONDS = 0.005
Call: TypeAlias = tuple[str, asyncio.Future[numpy.ndarray]]

# The workers are forked after this import, so they share the model. Threads do not survive a fork.
torch.set_num_threads(1)
transformers.logging.disable_progress_bar()  # a progress bar starts a thread
MODEL = SentenceTransformer(str(Path(__file__).parent / "weights"), device="cpu")


def encode(texts: list[str]) -> numpy.ndarray:
    tensor = MODEL.encode(texts, convert_to_tensor=True, show_progress_bar=False)
    return tensor.numpy()  # a row of a tensor would be pickled with all the other rows


def answer(batch: list[Call]) -> None:
    try:
        vectors = encode([text for text, _ in batch])
    except Exception as error:
        if len(batch) > 1:  # retry separately, so that a bad input fails only its own call
            for call in batch:
                answer([call])
        else:
            logging.exception("The model failed on a text")
            _, reply = batch[0]
            reply.set_exception(ValueError(f"The model failed on this text: {error!r}"))
    else:
        for (_, reply), vector in zip(batch, vectors, strict=True):
            reply.set_result(vector)


class Embedder(otp.Actor):
    concurrency = 32  # the largest batch
    call_timeout = 30  # a worker whose model hangs is replaced

    def __init__(self) -> None:
        self._waiting: list[Call] = []
        if not numpy.isfinite(encode(["A first text."])).all():  # this makes a deploy fail
            raise ValueError("The model returns NaN or infinity. Check its weights.")

    async def embed(self, text: str) -> numpy.ndarray:
        loop = asyncio.get_running_loop()
        if not self._waiting:
            loop.call_later(BATCH_WAIT_SECONDS, self._run_batch)
        reply = loop.create_future()
        self._waiting.append((text, reply))
        return await reply

    def _run_batch(self) -> None:
        """Blocks the event loop on purpose: `call_timeout` could not end a hung thread."""
        batch = [(text, reply) for text, reply in self._waiting if not reply.cancelled()]
        self._waiting = []
        if batch:
            answer(batch)
