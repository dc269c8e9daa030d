"""Servers on loopback, with OpenSSL for TLS."""

import contextlib
import socketserver
import ssl
import subprocess
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

from harness import HOST, PATIENCE


class Server(socketserver.ThreadingTCPServer):
    daemon_threads, request_queue_size = True, 128

    def __init__(self, handler: Any, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.tls, self.port = tls, self.server_address[1]
        self.is_holding, self.may_respond = threading.Event(), threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, *_request: Any) -> None:
        """Many cases are failed handshakes."""

    def __exit__(self, *_error: object) -> None:
        self.may_respond.set()
        self.shutdown()
        self.server_close()


class Http(BaseHTTPRequestHandler):
    """Responds with the request's body, or else its trace."""

    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    server: Server

    def setup(self) -> None:
        if self.server.tls:
            self.request = self.server.tls.wrap_socket(self.request, server_side=True)
        super().setup()

    def do_GET(self) -> None:
        if self.path == "/hold":
            self.server.is_holding.set()
            self.server.may_respond.wait(PATIENCE)
        body = self.rfile.read(int(self.headers.get("content-length", 0))) or self.headers.get("traceparent", "").encode()
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body))

    do_POST = do_GET


class Smtp(socketserver.BaseRequestHandler):
    server: Server

    def handle(self) -> None:
        peer = self.request
        peer.sendall(b"220 ready\r\n")
        while verb := peer.recv(4096)[:4].upper():
            other = f"250 {type(peer).__name__}".encode()
            peer.sendall({b"EHLO": b"250-hello\r\n250 STARTTLS", b"STAR": b"220 go on", b"QUIT": b"221 bye"}.get(verb, other) + b"\r\n")
            if verb == b"STAR" and self.server.tls:
                peer = self.server.tls.wrap_socket(peer, server_side=True)
        peer.unwrap().close()


@contextlib.contextmanager
def tls_servers(directory: Path) -> Iterator[dict[str, Any]]:
    """Yields the input of the project's clients.py."""
    authority = "-addext keyUsage=keyCertSign"
    leaf = f"-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{HOST},IP:127.0.0.1,IP:::1"
    for name, options in (("ca", authority), ("other", authority), ("leaf", leaf)):
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key -out {name}.pem -subj /O=Shop/CN={name} {options}"
        subprocess.run(command.split(), cwd=directory, check=True, capture_output=True, timeout=PATIENCE)
    plain, mutual = (ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=directory / "ca.pem") for _ in range(2))
    for context in (plain, mutual):
        context.load_cert_chain(directory / "leaf.pem", directory / "leaf.key")
        context.set_alpn_protocols(["http/1.1"])
        context.set_ciphers("ECDHE+AESGCM")
    # With TLS 1.3, a client's handshake ends before the server has checked it.
    mutual.verify_mode, mutual.maximum_version = ssl.CERT_REQUIRED, ssl.TLSVersion.TLSv1_2
    with Server(Http, plain) as https, Server(Http, mutual) as strict, Server(Smtp, plain) as smtp:
        files = {path.name: path.read_text() for path in directory.iterdir() if path.suffix in (".pem", ".key")}
        yield {"ports": {"https": https.port, "mutual": strict.port, "smtp": smtp.port}, "files": files}
