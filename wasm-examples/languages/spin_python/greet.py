"""A Spin component. Python imports Spin's whole world, whatever the program calls."""

from spin_sdk import http, key_value, variables


class HttpHandler(http.Handler):
    """Greets the variable `name`, and counts visits in the default store."""

    async def handle_request(self, request: http.Request) -> http.Response:
        with await key_value.open_default() as store:
            visits = int(await store.get("visits") or b"0") + 1
            await store.set("visits", str(visits).encode())
        name = await variables.get("name")
        return http.Response(200, {}, f"Hello, {name}! Visit {visits}.\n".encode())
