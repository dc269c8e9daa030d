"""A Flask application that assumes one long-lived process."""

import atexit
import hashlib
import json
import os
import random
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

import jobs
import requests
from flask import Flask, Response, request, session
from flask_sock import Sock

app = Flask(__name__)
app.secret_key = os.urandom(24)
GREETING = os.environ["GREETING"]
STARTED, CODES, VISITS, FIRED, LOCAL = time.monotonic(), random.Random(), [], [], threading.local()
IDENTITY = str(CODES.getrandbits(64))
threading.Timer(0.2, FIRED.append, ["at start"]).start()
BARRIER, RUNNING = threading.Barrier(20, timeout=100), []
atexit.register(print, "atexit ran")


@app.get("/state")
def state() -> dict[str, Any]:
    VISITS.append(CODES.getrandbits(48))
    LOCAL.count = getattr(LOCAL, "count", 0) + 1
    return {"visits": len(set(VISITS)), "local": LOCAL.count, "greeting": GREETING, "uptime": time.monotonic() > STARTED}


@app.get("/fired")
def fired() -> list[str]:
    return FIRED


@app.get("/login")
def login() -> str:
    session["user"] = "member"
    threading.Timer(0.1, FIRED.append, ["after login"]).start()
    return "ok"


@app.get("/threads")
def threads() -> str:
    return jobs.submit(FIRED.append)


@app.get("/exit")
def leave() -> str:
    sys.exit(3)


@app.get("/user")
def user() -> str:
    return session.get("user", "nobody")


@app.route("/echo/<path:rest>", methods=["GET", "POST", "PATCH"])
def echo(rest: str) -> Response:
    seen = [request.method, rest, request.args, request.headers.get("x-note"), request.content_length, request.scheme]
    body = json.dumps([*seen, hashlib.sha256(request.get_data()).hexdigest()])
    return Response(body, request.args.get("status", 200, int), [("x-twice", "1"), ("x-twice", "ü")])


@app.post("/nested")
def nested() -> str:
    try:
        return str(len(json.loads(request.get_data())))
    except RecursionError:
        return "too deep"


@app.get("/fail")
def fail() -> str:
    raise LookupError("in a view")


@app.get("/download")
def download() -> Iterator[bytes]:
    mebibytes, breaks = int(request.args["mebibytes"]), "break" in request.args

    def parts() -> Iterator[bytes]:
        try:
            yield from (bytes([index % 256]) * (1 << 20) for index in range(mebibytes))
        except GeneratorExit:
            FIRED.append("the client left")
            raise
        if breaks:
            raise LookupError("in the middle")

    return parts()


@app.post("/upload")
def upload() -> str:
    return str(sum(map(len, iter(lambda: request.stream.read(1 << 16), b""))))


@app.get("/identity")
def identity() -> str:
    if url := request.args.get("after"):
        requests.get(url, timeout=100)
    return f"{IDENTITY} {os.getpid()}"


@app.get("/meet")
def meet() -> str:
    return str(BARRIER.wait())


@app.get("/alone")
def alone() -> str:
    RUNNING.append(1)
    time.sleep(0.02)
    return str(len(RUNNING) * RUNNING.pop())


@Sock(app).route("/socket")
def converse(socket: Any) -> None:
    socket.send(json.dumps([request.args.get("name"), request.headers.get("x-note"), request.headers.get("euston-peer"), request.remote_addr]))
    while (message := socket.receive()) != "close":
        socket.send(message)
    socket.close(4001, "asked")
