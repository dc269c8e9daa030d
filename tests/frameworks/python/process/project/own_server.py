"""Serves on its own socket, with the server that SERVER names."""

import os

port = int(os.environ["PORT"])
if os.environ["SERVER"] == "uvicorn":
    import uvicorn

    uvicorn.run("service:app", host="0.0.0.0", port=port)
else:
    from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

    ThreadingHTTPServer(("", port), SimpleHTTPRequestHandler).serve_forever()
