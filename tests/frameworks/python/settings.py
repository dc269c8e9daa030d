"""Replaces the template's application. It stays in the snapshot, unless the pod has a variable or a file that it uses."""

import os
import random
import sys
import time
from pathlib import Path

import flask

app = flask.Flask(__name__)
FILE = Path("/run/keys/SECRET_KEY")
# A package keeps the value, as Django does.
vars(flask).setdefault("key", FILE.read_text() if FILE.exists() else os.environ.get("SECRET_KEY", "development"))
os.environ.setdefault("ASSIGNED", flask.key)
SETTINGS = f"{flask.key} {os.environ['ASSIGNED']} {'PRESENT' in os.environ}{''.join(sys.argv[1:])}"
STARTED, CODES = time.time_ns(), random.Random()

app.add_url_rule("/settings", "settings", lambda: SETTINGS)
app.add_url_rule("/started", "started", lambda: str(STARTED))
app.add_url_rule("/code", "code", lambda: str(CODES.getrandbits(64)))
