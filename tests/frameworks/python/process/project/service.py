"""A Starlette application, with Django beneath /django."""

import asyncio
import contextlib
import contextvars
import hashlib
import os
import random
import signal
import sqlite3
import sys
import threading
import urllib.request
from collections.abc import AsyncIterator
from typing import Any

import httpx
import jobs
from channels.generic.websocket import WebsocketConsumer
from django.core.asgi import get_asgi_application
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.concurrency import run_in_threadpool
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Mount, Route, WebSocketRoute
from starlette.websockets import WebSocket

if sys.platform == "wasi":
    from euston.db import connect

    signal.signal(signal.SIGTERM, lambda *_: print("the handler ran"))
else:

    def connect() -> Any:
        return sqlite3.connect(":memory:")


os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
NAME = contextvars.ContextVar("name", default="unset")
NOTES: set[str] = set()
BARRIER = threading.Barrier(20, timeout=100)
SHARED = connect()
SHARED.execute("CREATE TABLE IF NOT EXISTS entries (name TEXT)")


async def note_later(text: str) -> None:
    await asyncio.sleep(0.2)
    NOTES.add(text)


@contextlib.asynccontextmanager
async def lifespan(_app: Starlette) -> AsyncIterator[dict[str, Any]]:
    task = asyncio.create_task(note_later(os.environ["GREETING"]))
    async with httpx.AsyncClient(timeout=100) as client:
        yield {"client": client, "barrier": asyncio.Barrier(20)}
    await task
    print("the lifespan ended")


def fired(_request: Request) -> Response:
    return JSONResponse(sorted(NOTES))


def background(_request: Request) -> Response:
    return Response(jobs.submit(NOTES.add), background=BackgroundTask(note_later, "in the background"))


async def echo(request: Request) -> Response:
    seen = [request.method, request.path_params, request.url.query, request.headers.get("x-note"), request.url.scheme]
    body = repr([*seen, hashlib.sha256(await request.body()).hexdigest()])
    status = int(request.query_params.get("status", 200))
    return Response(body if status != 204 else None, status, {"x-note": request.query_params.get("note", "ü")})


def fail(_request: Request) -> Response:
    raise LookupError("in a view")


async def download(request: Request) -> Response:
    async def parts() -> AsyncIterator[bytes]:
        for index in range(int(request.query_params["mebibytes"])):
            yield bytes([index % 256]) * (1 << 20)
            await asyncio.sleep(0)
        if "break" in request.query_params:
            raise LookupError("in the middle")

    return StreamingResponse(parts(), background=BackgroundTask(NOTES.add, f"sent at most {request.query_params['mebibytes']}"))


async def upload(request: Request) -> Response:
    try:
        return JSONResponse(sum([len(part) async for part in request.stream()]))
    except ClientDisconnect:
        NOTES.add("the upload broke off")
        return Response()


async def meet(request: Request) -> Response:
    return JSONResponse(await request.state.barrier.wait())


def meet_blocking(_request: Request) -> Response:
    return JSONResponse(BARRIER.wait())


async def converse(socket: WebSocket) -> None:
    name = socket.query_params.get("name")
    if name == "refused":
        return await socket.close()
    if name == "denied":
        return await socket.send_denial_response(Response("no entry", 401))
    await socket.accept(next(iter(socket.scope["subprotocols"]), None))
    await socket.send_json([name, socket.headers.get("x-note"), socket.headers.get("euston-peer"), socket.client and socket.client.host])
    while (message := await socket.receive())["type"] == "websocket.receive":
        if message.get("text") == "close":
            return await socket.close(4001, "asked")
        await socket.send({**message, "type": "websocket.send"})
    print(f"the WebSocket {name} ended with {message['code']}")


class Consumer(WebsocketConsumer):
    """Its methods run in a thread."""

    def connect(self) -> None:
        self.accept()
        self.send(self.scope["path"])

    def receive(self, text_data: str | None = None, bytes_data: bytes | None = None) -> None:
        self.close(4001, "asked") if text_data == "close" else self.send(text_data, bytes_data)


async def trace(request: Request) -> Response:
    return Response(request.headers.get("traceparent", ""))


async def transact(name: str, ending: str, rng: random.Random) -> None:
    connection = rng.choice([SHARED, connect()])
    connection.execute("INSERT INTO entries VALUES (?)", [name])
    await asyncio.sleep(rng.random() / 200)
    await run_in_threadpool(connection.execute, "INSERT INTO entries VALUES (?)", [name])
    if ending != "forget":
        getattr(connection, ending)()


async def interleave(request: Request) -> Response:
    """Returns every name and trace that it sees between random steps."""
    name, query = request.query_params["name"], request.query_params
    rng, names, traces = random.Random(name), [NAME.get()], []
    NAME.set(name)

    async def read() -> str:
        await asyncio.sleep(rng.random() / 100)
        return NAME.get()

    for _ in range(rng.randrange(1, 4)):
        names.append(await rng.choice([read, lambda: asyncio.create_task(read()), lambda: asyncio.to_thread(NAME.get), lambda: run_in_threadpool(NAME.get)])())
        with contextlib.suppress(TimeoutError):
            names.append(await asyncio.wait_for(read(), 0.005))
    if "peer" in query:
        traces.append((await request.state.client.get(query["peer"])).text)
        traces.append(await asyncio.to_thread(lambda: urllib.request.urlopen(query["peer"], timeout=100).read().decode()))
    if "ending" in query:
        await transact(name, query["ending"], rng)
    return JSONResponse({"names": names, "traces": traces})


async def call(request: Request) -> Response:
    """Calls a Service while a transaction is open."""
    with connect() as connection:
        connection.execute("DELETE FROM entries")
        return Response((await request.state.client.get(request.query_params["url"])).text)


async def entries(_request: Request) -> Response:
    return JSONResponse(dict(connect().execute("SELECT name, count(*) FROM entries GROUP BY name")))


VIEWS = (fired, background, fail, download, upload, meet, meet_blocking, trace, interleave, call, entries)
ROUTES = [Route(f"/{view.__name__}", view, methods=["GET", "POST"]) for view in VIEWS]
ROUTES += [Route("/echo/{rest:path}", echo, methods=["GET", "POST", "PATCH"]), Mount("/django", get_asgi_application())]
ROUTES += [WebSocketRoute("/socket", converse), Mount("/channel", Consumer.as_asgi())]
app = Starlette(routes=ROUTES, lifespan=lifespan)
