"""Publishes CloudEvents to the Broker of `[events]` in euston.toml."""

from __future__ import annotations

import json
import os
import uuid

from ._backend import current


def publish(type: str, data: object = None, *, source: str = "/", **attributes: str | int | bool) -> str:
    """Returns the event's ID once the Broker has stored it. `data` must be serializable as JSON."""
    event: dict[str, object] = {"specversion": "1.0", "id": str(uuid.uuid4()), "source": source, "type": type, **attributes}
    if data is not None:
        event.update(datacontenttype="application/json", data=data)
    current().publish(os.environ.get("K_SINK"), json.dumps(event, allow_nan=False).encode())
    return str(event["id"])
