"""Only the installation makes `notes` importable from here."""

from importlib import metadata

import notes
from flask import Flask

app = Flask(__name__)


@app.get("/")
def version() -> str:
    return f"{notes.__name__} {metadata.version('notes')}"
