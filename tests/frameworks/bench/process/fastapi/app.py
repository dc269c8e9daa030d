"""The benchmark runs this in a pod and under uvicorn, and edits VERSION."""

import time
from collections.abc import AsyncIterator

from fastapi import FastAPI, Request
from fastapi.responses import StreamingResponse
from pydantic import BaseModel

VERSION = 0
STARTED = time.time()
app = FastAPI()


class Version(BaseModel):
    version: int
    started: float


@app.get("/")
async def version() -> Version:
    return Version(version=VERSION, started=STARTED)


@app.get("/sleep")
def sleep() -> None:
    time.sleep(0.5)


@app.get("/download")
async def download(parts: int) -> StreamingResponse:
    async def generate() -> AsyncIterator[bytes]:
        for _ in range(parts):
            yield bytes(65536)

    return StreamingResponse(generate())


@app.post("/upload")
async def upload(request: Request) -> int:
    return sum([len(part) async for part in request.stream()])
