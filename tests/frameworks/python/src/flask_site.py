import datetime
import hashlib
import importlib.metadata
import sqlite3
import urllib.error
import urllib.request
import zoneinfo

import django.conf
import flask
import httpx
import jwt
import requests
import yaml

app = flask.Flask(__name__)
app.secret_key = "a secret of at least thirty-two bytes"


@app.get("/page/<name>")
def page(name):
    return flask.render_template("hello.html", name=name)


@app.post("/session")
def session():
    flask.session["user"] = flask.request.form["user"]
    response = flask.jsonify(dict(flask.session))
    response.set_cookie("second", "2")
    return response


@app.get("/async")
async def asynchronous():
    async with httpx.AsyncClient(timeout=60) as client:
        return (await client.get("http://my-app/flask/page/async")).text


@app.get("/library")
def library():
    import fractions

    moment = datetime.datetime.strptime("2026-07-01 12:00", "%Y-%m-%d %H:%M").replace(tzinfo=zoneinfo.ZoneInfo("Europe/Berlin"))
    return " ".join(
        [
            moment.isoformat(),
            b"\xef\xbb\xbfbom".decode("utf-8-sig") + b"\x80".decode("cp1252"),
            str(fractions.Fraction(2, 4)),
            importlib.metadata.version("flask"),
            yaml.safe_load("key: yaml")["key"],
            hashlib.pbkdf2_hmac("sha1", b"password", b"salt", 2).hex(),
        ]
    )


@app.get("/jwt")
def token():
    signed = jwt.encode({"secret": app.secret_key}, app.secret_key, "HS256")
    return jwt.decode(signed, app.secret_key, ["HS256"])["secret"]


@app.post("/file")
def file():
    with sqlite3.connect("local.db") as connection:
        connection.execute("CREATE TABLE IF NOT EXISTS lost (id)")
    return "written"


CLIENTS = {
    "requests": lambda url, timeout: requests.get(url, timeout=timeout).text,
    "httpx": lambda url, timeout: httpx.get(url, timeout=timeout).text,
    "urllib": lambda url, timeout: urllib.request.urlopen(url, timeout=timeout).read().decode(),
}


@app.get("/call/<client>")
def call(client):
    try:
        return CLIENTS[client](flask.request.args["url"], float(flask.request.args.get("timeout", 60)))
    except (OSError, httpx.HTTPError) as error:
        return f"{type(error).__name__}: {error}"


@app.get("/post")
def post():
    return requests.post("http://my-app/digest", data=iter([b"x" * 500_000] * 2), timeout=60).text


@app.get("/django-key")
def django_key() -> str:
    return django.conf.settings.SECRET_KEY


@app.get("/der-secret")
def der_secret() -> str:
    ed25519 = bytes.fromhex("302a300506032b6570032100") + bytes(32)
    try:
        return jwt.encode({}, ed25519)
    except jwt.InvalidKeyError as error:
        return str(error)
