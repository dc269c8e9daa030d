import asyncio
import contextvars
import http.client
import io
import random
import types
import wsgiref.validate

import pytest
from euston_guest import application, wire
from euston_guest.handler.asgi import AsgiServer
from euston_guest.handler.loop import REQUEST, SharedLoop, run_blocking
from euston_guest.inline import call_inline
from euston_guest.handler.wsgi import MEMORY_BYTES_MAX, WsgiServer


class Exchange:
    method, scheme, server, client = "POST", "http", ("shop", 80), "10.0.0.1"

    def __init__(self, target="/", headers=(), parts=(b"",)):
        self.target, self.headers, self.parts, self.sent = target, list(headers), list(parts), []

    async def read(self):
        return self.parts.pop(0), bool(self.parts)

    def start(self, status, headers):
        self.sent.append(status)

    def write(self, data, is_last):
        self.sent.append((data, is_last))

    async def drain(self):
        self.sent.append("drained")


def test_wsgi_follows_the_specification_and_streams():
    headers = [(b"cookie", b"a=1"), (b"cookie", b"b=2"), (b"x_real_ip", b"forged")]
    exchange = Exchange("/a%20%C3%BC?q=%20", headers, [b"x" * MEMORY_BYTES_MAX, b"y", b"z"])

    def app(environ, start_response):
        start_response("201 Created", [("content-type", "text/plain")])
        yield environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"]))[-3:]
        assert exchange.sent[-1] == "drained" and "HTTP_X_REAL_IP" not in environ
        yield "|".join(environ[key] for key in ("PATH_INFO", "QUERY_STRING", "HTTP_COOKIE")).encode("latin-1")

    run_blocking(WsgiServer(wsgiref.validate.validator(app)).handle(exchange))
    assert [part for part in exchange.sent if part != "drained"] == [201, (b"xyz", False), ("/a ü|q=%20|a=1; b=2".encode(), False), (b"", True)]


@pytest.mark.parametrize(("answer", "error"), [("complete", None), ("failed", "no database"), (None, None)])
def test_only_a_failed_lifespan_stops_the_start(answer, error):
    async def app(scope, receive, send):
        if answer is None:
            raise ValueError("only HTTP")
        assert await receive() == {"type": "lifespan.startup"}
        await send({"type": f"lifespan.startup.{answer}", "message": "no database"})

    try:
        run_blocking(AsgiServer(app).start(contextvars.Context()))
    except RuntimeError as failure:
        assert error and error in str(failure)
    else:
        assert error is None


def test_an_entry_names_an_application_or_a_factory():
    def wsgi(environ, start_response): ...

    async def asgi(scope, receive, send): ...

    module = types.SimpleNamespace(__name__="m", application=wsgi, api=types.SimpleNamespace(app=asgi), create=lambda kind="a": {"a": asgi, "w": wsgi}[kind])
    found = [application.find(module, name) for name in ("", "api.app", "create()", "create(kind='w')")]
    assert found == [wsgi, asgi, asgi, wsgi] and [application.is_asgi(app) for app in found] == [False, True, True, False]
    for name in ("missing", "create", "create(open('x'))", "("):
        with pytest.raises(application.EntryError):
            application.find(module, name)


def test_inline_code_sees_no_loop_and_may_start_its_own():
    async def main():
        inner = call_inline(lambda: (asyncio.events._get_running_loop(), run_blocking(asyncio.sleep(0.001, "slept"))))
        return inner, asyncio.current_task() is not None

    assert run_blocking(main()) == ((None, "slept"), True)


@pytest.mark.parametrize(("is_released", "expected"), [(True, ["a1", "a2", "b"]), (False, ["a1", "b", "a2"])])
def test_a_reservation_holds_back_other_requests_until_its_end(is_released, expected):
    loop, order, now = SharedLoop(), [], [0]
    loop.time = lambda: now[0]

    async def first():
        release = loop.reserve(10)
        order.append("a1")
        await asyncio.sleep(5 if is_released else 20)
        order.append("a2")
        release()

    async def second():
        order.append("b")

    def start(coroutine):
        REQUEST.set(coroutine)
        loop.create_task(coroutine)

    asyncio.events._set_running_loop(loop)
    try:
        for coroutine in (first(), second()):
            contextvars.Context().run(start, coroutine)
        while (due := loop.run_ready()) is not None:
            now[0] = due
    finally:
        asyncio.events._set_running_loop(None)
    assert order == expected and not loop.work


@pytest.mark.parametrize("seed", range(20))
def test_messages_survive_the_way_through_http_client(seed):
    generator = random.Random(seed)
    parts = [generator.choice([b"\r\n\r\n", b"0\r\n", generator.randbytes(generator.randrange(1, 20_000))]) for _ in range(generator.randrange(4))]
    content = b"".join(parts)
    length = [(b"content-length", b"%d" % len(content))] * (seed % 2)
    written = bytearray()
    connection = http.client.HTTPConnection("shop")
    response = io.BufferedReader(wire.PartReader(wire.format_response("PUT", 299, [(b"a", b"b"), *length], iter(parts))))
    connection.sock = types.SimpleNamespace(sendall=written.extend, makefile=lambda _: response, close=lambda: None)
    connection.request("PUT", "/x?y", content if length else iter(parts), {"X-A": "1: 2"})
    method, target, headers, body = wire.parse_request(bytes(written))
    assert (method, target, dict(headers)[b"x-a"], body) == ("PUT", "/x?y", b"1: 2", content)
    answer = connection.getresponse()
    assert (answer.status, answer.getheader("a"), answer.read()) == (299, "b", content)
