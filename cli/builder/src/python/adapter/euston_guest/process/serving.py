"""Serves an application, also where a program starts uvicorn or Flask's development server."""

import asyncio
import importlib.util
import sys
from typing import Any

from ..application import EntryError, find, is_asgi, log_django_errors
from . import asgi, upgrades, wsgi, wsgi_websocket
from .bindings import server
from .command_line import Serve, server_settings
from .lifespan import Lifespan
from .loop import Loop
from .signals import STOPPING
from .sockets import is_own_server

# The exit code of gunicorn and uvicorn.
STARTUP_FAILURE = 3
is_importing = False
# `threads` under [sandbox].
threads = 1


def serve(command: Serve, app: Any = None) -> None:
    global is_importing
    if command.unused:
        print(f"warning: the node is the server, so these have no effect: {', '.join(command.unused)}. See [sandbox] in euston.toml", file=sys.stderr)
    runner = asyncio.Runner(loop_factory=Loop)
    # Top-level code may ask for the loop, and schedule work on it.
    asyncio.set_event_loop(loop := runner.get_loop())
    if app is None:
        module, _, attribute = command.target.partition(":")
        is_importing = True
        try:
            app = find(importlib.import_module(module), attribute + "()" * command.is_factory)
        except EntryError as error:
            sys.exit(f"error: {error}")
        finally:
            is_importing = False
    elif command.is_factory:
        app = app()
    log_django_errors()
    if not is_asgi(app):
        serve_wsgi(app, command)
        return
    with asyncio.Runner(loop_factory=Loop) if loop.is_closed() else runner as runner:
        asyncio.set_event_loop(runner.get_loop())
        if code := runner.get_loop().run_until_complete(serve_asgi(app, command)):
            sys.exit(code)


def serve_wsgi(app: Any, command: Serve) -> None:
    # Flask-Sock and Socket.IO use this package. Any other application might not expect a request in a further thread.
    listener = upgrades.listen() if importlib.util.find_spec("simple_websocket") else None
    http = wsgi.Server(app, listen(), command.threads or threads)
    if listener:
        wsgi_websocket.serve(http, listener)
    else:
        http.serve()


async def serve_asgi(app: Any, command: Serve) -> int:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, Loop)
    lifespan = Lifespan(app, command.lifespan)
    if not await lifespan.announce("startup"):
        return STARTUP_FAILURE
    listener = upgrades.listen()
    await asgi.Server(app, loop, lifespan.state, command.root_path, listen()).serve(listener)
    return 0 if await lifespan.announce("shutdown") else 1


def listen() -> int:
    STOPPING.is_serving = True
    STOPPING.update()
    port: int | None = server.listen()
    if port is None and is_own_server():
        sys.exit("error: this command takes its requests from the node, and opens no socket; remove `protocol` from euston.toml")
    if port is None:
        sys.exit("error: this command starts a server, but it gets no requests; only a container with a port does")
    return port


def run_server(app: Any, **options: Any) -> None:
    # Some programs start their server at the top level of the entry.
    command = server_settings(app if isinstance(app, str) else "", {name.replace("_", "-"): value for name, value in options.items() if value})
    if not is_importing:
        sys.path[:0] = command.paths
        serve(command, None if command.target else app)


def patch_uvicorn(module: Any) -> None:
    run = module.run
    module.run = lambda *args, **options: (run if is_own_server() else run_server)(*args, **options)


def patch_werkzeug(module: Any) -> None:
    run = module.run_simple

    def run_simple(hostname: str, port: int, application: Any, threaded: bool = False, **options: Any) -> None:
        if is_own_server():
            run(hostname, port, application, threaded=threaded, **options)
        else:
            run_server(application, **options)

    module.run_simple = run_simple


PATCHES = {"uvicorn": patch_uvicorn, "werkzeug.serving": patch_werkzeug}
