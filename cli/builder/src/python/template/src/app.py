"""The application. Any ASGI or WSGI framework can replace Flask."""

import os

from euston import db
from flask import Flask, Response

app = Flask(__name__)


@app.get("/")
def greet() -> Response:
    return Response(f"{os.environ['GREETING']}, world!\n", mimetype="text/plain")


@app.post("/visits")
def count_visit() -> Response:
    """All replicas share the database, and it outlives them."""
    sql = "INSERT INTO counters (name, count) VALUES (?, 1) ON CONFLICT (name) DO UPDATE SET count = count + 1 RETURNING count"
    with db.connect() as connection:
        (count,) = connection.execute(sql, ["visits"]).fetchone()
    print(f"counted visit {count}")
    return Response(f"Visit {count}\n", mimetype="text/plain")
