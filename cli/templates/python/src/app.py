"""The application. Import modules at the top of a file: the build includes only those."""

import os
from urllib.parse import urlsplit

from spin_sdk import http, sqlite, util


class HttpHandler(http.Handler):
    async def handle_request(self, request: http.Request) -> http.Response:
        match request.method, urlsplit(request.uri).path:
            case "GET", "/":
                return text(200, f"{os.environ['GREETING']}, world!\n")
            case "POST", "/visits":
                return text(200, f"Visit {await count_visit()}\n")
            case _:
                return text(404, "Not found\n")


def text(status: int, body: str) -> http.Response:
    return http.Response(status, {"content-type": "text/plain; charset=utf-8"}, body.encode())


async def count_visit() -> int:
    """All replicas share the database, and it outlives them."""
    sql = "INSERT INTO counters VALUES (?, 1) ON CONFLICT DO UPDATE SET count = count + 1 RETURNING count"
    with await sqlite.Connection.open_default() as database:
        _columns, stream, outcome = await database.execute(sql, [sqlite.Value_Text("visits")])
        rows: list[sqlite.RowResult] = await util.collect((stream, outcome))
    count = rows[0].values[0]
    assert isinstance(count, sqlite.Value_Integer)
    print(f"counted visit {count.value}", flush=True)
    return count.value
