"""The end-to-end test adds these routes to the template. Their top-level code needs a sandbox."""

import hashlib
import os
import random
import time
import urllib.request
from datetime import datetime
from zoneinfo import ZoneInfo

import flask
import portable_files
from app import app

from euston import db, kv

SECRET_KEY = os.environ["SECRET_KEY"]
FIRST_NUMBER = random.getrandbits(64)
db.connect().execute("CREATE TABLE IF NOT EXISTS started (id)")


@app.get("/secret")
def secret():
    return SECRET_KEY


@app.get("/random")
def number():
    return str(FIRST_NUMBER)


@app.get("/files")
def files():
    return portable_files.run()


@app.get("/summer")
def summer():
    return datetime(2024, 7, 1, tzinfo=ZoneInfo("Europe/Berlin")).isoformat()


@app.post("/digest")
def digest():
    return hashlib.sha256(flask.request.get_data()).hexdigest()


@app.get("/call")
def call():
    try:
        return urllib.request.urlopen(flask.request.args["url"], timeout=60).read()
    except OSError as error:
        return str(error)


@app.post("/reset/<then>")
def reset(then):
    connection = db.connect()
    connection.execute("DELETE FROM counters")
    if then != "forget":
        getattr(connection, then)()
    return ""


@app.get("/stream")
def stream():
    def parts():
        yield "first\n"
        while kv.Store().get("continue") is None:
            time.sleep(0.05)
        yield "second\n"

    return parts()


@app.post("/kv/continue")
def proceed():
    kv.Store().set("continue", "1")
    return ""
