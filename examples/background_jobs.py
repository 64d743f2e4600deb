"""A FastAPI app that compresses uploads in the background, without a broker.

    pip install fastapi uvicorn
    uvicorn --app-dir examples background_jobs:app

Open http://127.0.0.1:8000, and upload a file of 20 MB or more. While its page shows the progress,
cancel the job, kill -9 its worker, or restart the whole app.

Each job is a durable key, which saves the job's status and its call to the pool of compressors.
Everything is kept in the folder JOBS_DIR, by default "job-data". The app has no logins or limits.
"""

from __future__ import annotations

import asyncio
import html
import lzma
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import Any, BinaryIO, Literal
from uuid import UUID, uuid4

from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import FileResponse, HTMLResponse, RedirectResponse
from starlette.requests import ClientDisconnect

import otp

DATA = Path(os.environ.get("JOBS_DIR", "job-data")).absolute()
FILES = DATA / "files"
"""It has a folder for each job. Calls carry only the job's id, since their arguments are saved."""
CHUNK_BYTES = 2**20

Status = Literal["unknown", "waiting", "running", "done", "failed", "cancelled"]


def save(file: BinaryIO, path: Path) -> None:
    """Gives a complete file its final name, so that it also survives a power cut."""
    file.flush()
    os.fsync(file.fileno())
    os.replace(file.name, path)
    for folder in (path.parent, FILES):
        descriptor = os.open(folder, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)


class Compressor(otp.Actor):
    """Does the slow work, one job at a time."""

    call_timeout = 3600  # a worker that takes longer is killed
    refuses = (OSError,)  # fails the attempt; any other exception also restarts the worker

    def compress(self, id: str) -> int:
        """Returns the size of the result. A second run only writes the same file again."""
        job = self.otp.ref(Job, "jobs", key=id)
        upload = FILES / id / "upload"
        size = upload.stat().st_size
        compressor = lzma.LZMACompressor()

        # A file for each process, since after a failure an earlier run may still be writing.
        with (
            upload.open("rb") as source,
            upload.with_name(f"{os.getpid()}.part").open("wb") as part,
        ):
            while chunk := source.read(CHUNK_BYTES):
                if self.otp.cancelled:
                    return 0  # nobody gets this result
                part.write(compressor.compress(chunk))
                job.report.cast(100 * source.tell() // size)
            part.write(compressor.flush())
            save(part, upload.with_name("result.xz"))
            return part.tell()

    def remove(self, id: str) -> None:
        with suppress(FileNotFoundError):  # this may be the second run
            shutil.rmtree(FILES / id)


class Job(otp.Durable):
    """The status of one job. Its key is the job's id."""

    status: Status = "unknown"
    detail: str = ""

    @otp.method
    def submit(self) -> None:
        if self.status != "unknown":  # a second call of the same name would cancel the first
            return
        self.status = "waiting"
        pool = self.otp.later(Compressor, "compressors", name="work", attempts=3, then=self.ended)
        pool.compress(self.otp.key)

    @otp.method
    def report(self, percent: int) -> None:
        if self.status in ("waiting", "running"):  # a report can arrive after a cancellation
            self.status = "running"
            self.detail = f"{percent}%"

    @otp.method
    def cancel(self) -> None:
        self.otp.cancel("work")

    def ended(self, outcome: otp.Outcome[int]) -> None:
        if outcome.ok:
            self.status = "done"
            self.detail = f"{outcome.result} bytes"
        elif outcome.cancelled:
            self.status = "cancelled"
            self.detail = ""
        else:
            self.status = "failed"
            self.detail = outcome.error
        self.otp.later(Job, "jobs", key=self.otp.key, after=timedelta(days=1)).expire()

    def expire(self) -> None:
        """Forgets the job, since all keys stay in memory."""
        self.otp.later(Compressor, "compressors", retry=True).remove(self.otp.key)
        self.otp.delete()

    @otp.method
    def read(self) -> tuple[Status, str]:
        return self.status, self.detail


tree = otp.Supervisor(
    "root",
    children=[
        otp.ChildSpec("jobs", Job, durable={"dir": str(DATA / "jobs")}),
        # At a stop, a job gets so long to end. One that needs more runs again after the start.
        otp.Pool("compressors", Compressor, size=2, shutdown="5s"),
    ],
)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, Any]]:
    FILES.mkdir(parents=True, exist_ok=True)
    async with otp.aio.start(tree, log="logging") as node:
        yield {"node": node}


app = FastAPI(lifespan=lifespan)

HEAD = """<!doctype html><meta name="viewport" content="width=device-width">
<title>Compress a file</title><h1>Compress a file</h1>
"""
UPLOAD_PAGE = """<label>Your file: <input type="file" onchange="
  fetch('/jobs', {method: 'POST', body: this.files[0]}).then(page => location = page.url)"></label>
"""


def job_of(request: Request, id: UUID) -> otp.AsyncRef[Job]:
    node: otp.aio.AsyncNode = request.state.node
    return node.ref(Job, "jobs", key=str(id))


@app.get("/")
async def upload_page() -> HTMLResponse:
    return HTMLResponse(HEAD + UPLOAD_PAGE)


@app.post("/jobs")
async def upload(request: Request) -> RedirectResponse:
    """Saves the body, and then its job. Once this has answered, no crash loses either."""
    id = uuid4()
    folder = FILES / str(id)
    folder.mkdir()
    try:
        with (folder / "upload.part").open("wb") as part:
            async for chunk in request.stream():
                part.write(chunk)
            await asyncio.to_thread(save, part, folder / "upload")
    except ClientDisconnect, OSError:  # no key exists yet whose timer would remove the folder
        shutil.rmtree(folder)
        raise HTTPException(400, "the upload is incomplete; try again") from None

    await job_of(request, id).submit()
    return RedirectResponse(f"/jobs/{id}", 303)


@app.get("/jobs/{id}")
async def job_page(id: UUID, request: Request) -> HTMLResponse:
    """Shows the status, and reloads itself until the job has ended."""
    status, detail = await job_of(request, id).read()
    if status == "unknown":
        raise HTTPException(404, "no such job")

    page = f"{HEAD}<p>{status} {html.escape(detail)}</p>"
    if status in ("waiting", "running"):
        page += f'<form method="post" action="/jobs/{id}/cancel"><button>Cancel</button></form>'
        return HTMLResponse(page, headers={"Refresh": "1"})
    if status == "done":
        page += f'<a href="/jobs/{id}/result">Download</a>'
    return HTMLResponse(f'{page}<p><a href="/">Compress another file</a></p>')


@app.post("/jobs/{id}/cancel")
async def cancel(id: UUID, request: Request) -> RedirectResponse:
    await job_of(request, id).cancel()
    return RedirectResponse(f"/jobs/{id}", 303)


@app.get("/jobs/{id}/result")
async def result(id: UUID, request: Request) -> FileResponse:
    status, _ = await job_of(request, id).read()
    if status != "done":
        raise HTTPException(404, f"no result: the job is {status}")
    return FileResponse(FILES / str(id) / "result.xz", filename="result.xz")
