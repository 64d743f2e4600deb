"""The HTTP API. It does not import `embedder`, which would load torch and the model again."""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

import numpy
from fastapi import Body, FastAPI, HTTPException, Request

import otp

TEXT_LENGTH_MAX = 10_000


class Embedder(otp.Actor):
    """A handle needs only the signatures of the actor's methods."""

    async def embed(self, text: str) -> numpy.ndarray:
        raise NotImplementedError


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, object]]:
    async with otp.aio.connect() as node:  # the node that has started this program
        yield {"embedder": node.ref(Embedder, "embedder")}


app = FastAPI(lifespan=lifespan)


@app.post("/embed")
async def embed(text: Annotated[str, Body(embed=True)], request: Request) -> dict[str, list[float]]:
    if len(text) > TEXT_LENGTH_MAX:
        raise HTTPException(413, f"Send at most {TEXT_LENGTH_MAX} characters.")
    try:
        vector = await request.state.embedder.embed(text)
    except otp.OtpError as error:  # a full queue, a timeout or a crash
        logging.warning("The model did not answer: %s", error)
        raise HTTPException(503, "The model is busy. Please try again.") from error
    except ValueError as error:
        raise HTTPException(422, str(error)) from error
    return {"vector": vector.tolist()}
