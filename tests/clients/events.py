"""Sends and decodes events with the CloudEvents SDK, for tests/e2e/events/sdks.rs.

    events.py send URL       sends JSON, text and binary data in both modes
    events.py decode FILE    reads a JSON list of {headers, body as hex}, and prints a line for each event
"""

import json
import sys
import urllib.request
from pathlib import Path

from cloudevents.core.bindings import http  # type: ignore[import-not-found]
from cloudevents.core.v1.event import CloudEvent  # type: ignore[import-not-found]

DATA = {
    "json": ("application/json", {"flavor": "crème", "count": 2}),
    "text": ("text/plain", "crème"),
    "bytes": ("application/octet-stream", b"\x00\xff"),
}


def send(url: str) -> None:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for mode, encode in [("binary", http.to_binary_event), ("structured", http.to_structured_event)]:
        for kind, (content_type, data) in DATA.items():
            attributes = {
                "id": f"python-{mode}-{kind}",
                "source": "https://shop.example/orders?a=b",
                "type": "shop.order",
                "subject": "crème brûlée",
                "datacontenttype": content_type,
                "priority": 7,
            }
            message = encode(CloudEvent(attributes, data))
            with opener.open(urllib.request.Request(url, message.body, message.headers), timeout=60) as response:
                assert response.status == 202, response.status


def decode(file: str) -> None:
    for request in json.loads(Path(file).read_text(encoding="utf-8")):
        event = http.from_http_event(http.HTTPMessage(request["headers"], bytes.fromhex(request["body"])))
        data = event.get_data()
        decoded = {name: event.get_attributes()[name] for name in ["id", "source", "type", "subject", "priority"]}
        decoded["data"] = list(data) if isinstance(data, bytes) else data
        print(json.dumps(decoded))


{"send": send, "decode": decode}[sys.argv[1]](sys.argv[2])
