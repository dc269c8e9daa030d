"""Prints the result of each kind of connection to the servers of peers.py. Standard input has their addresses and certificates."""

import asyncio
import hashlib
import json
import os
import smtplib
import socket
import ssl
import sys
import tempfile
import urllib.request
from pathlib import Path
from typing import Any

import httpx
import requests

GIVEN = json.load(sys.stdin)
HOST, PORTS, LARGE = sys.argv[1], GIVEN["ports"], bytes(range(256)) * 4096
URL, MUTUAL = (f"https://{HOST}:{PORTS[name]}/" for name in ("https", "mutual"))


def context(ca: str = "ca.pem", ciphers: str = "", **settings: Any) -> ssl.SSLContext:
    made = ssl.create_default_context(cafile=ca)
    made.set_alpn_protocols(["h2", "http/1.1"])
    if ciphers:
        made.set_ciphers(ciphers)
    for name, value in settings.items():
        setattr(made, name, value)
    return made


def handshake(settings: ssl.SSLContext, name: str = HOST, port: str = "https") -> object:
    with socket.create_connection((HOST, PORTS[port]), 60) as plain, settings.wrap_socket(plain, server_hostname=name) as secure:
        return secure.version(), secure.selected_alpn_protocol(), secure.cipher(), sorted(secure.getpeercert().items())


def mail(ca: str) -> object:
    with smtplib.SMTP(HOST, PORTS["smtp"], timeout=60) as client:
        client.starttls(context=context(ca))
        return client.noop()


async def mail_async(ca: str) -> object:
    reader, writer = await asyncio.open_connection(HOST, PORTS["smtp"])
    writer.write(b"STARTTLS\r\n")
    lines = [await reader.readline(), await reader.readline()]
    await writer.start_tls(context(ca), server_hostname=HOST)
    writer.write(b"NOOP\r\n")
    lines.append(await reader.readline())
    writer.close()
    await writer.wait_closed()
    return lines


async def post_async(ca: str) -> object:
    async with httpx.AsyncClient(verify=context(ca), timeout=60) as client:
        return [response.content == LARGE for response in await asyncio.gather(*(client.post(URL, content=LARGE) for _ in range(3)))]


def refused() -> object:
    with socket.socket() as plain:
        return plain.connect_ex(("127.0.0.1", 1)) != 0, "socket" in repr(plain)


def silence() -> object:
    with context().wrap_socket(socket.socket(), server_hostname=HOST) as secure:
        secure.connect((HOST, PORTS["https"]))
        secure.settimeout(0.2)
        return secure.recv(1)


def from_variable() -> object:
    os.environ["SSL_CERT_FILE"] = "ca.pem"
    return handshake(ssl.create_default_context())


TLS12 = ssl.TLSVersion.TLSv1_2
CASES = {
    "own CA": lambda: handshake(context()),
    "CA in DER": lambda: handshake(ssl.create_default_context(cadata=ssl.PEM_cert_to_DER_cert(Path("ca.pem").read_text()))),
    "TLS 1.2": lambda: handshake(context(maximum_version=TLS12, ciphers="ECDHE+AESGCM:!aNULL")),
    "any name": lambda: handshake(context(check_hostname=False), "wrong.example"),
    "unverified": lambda: handshake(ssl._create_unverified_context()),
    "urllib": lambda: urllib.request.urlopen(URL, b"text", 60, context=context()).read(),
    "requests": lambda: hashlib.sha256(requests.post(URL, LARGE, verify="ca.pem", timeout=60).content).hexdigest(),
    "httpx": lambda: httpx.post(URL, content=b"text", verify=context(), timeout=60).text,
    "httpx with asyncio": lambda: asyncio.run(post_async("ca.pem")),
    "client certificate": lambda: requests.post(MUTUAL, "text", verify="ca.pem", cert=("leaf.pem", "leaf.key"), timeout=60).text,
    "STARTTLS": lambda: mail("ca.pem"),
    "STARTTLS with asyncio": lambda: asyncio.run(mail_async("ca.pem")),
    "closed port": refused,
    "fails: system CAs": lambda: handshake(ssl.create_default_context()),
    "fails: no CA": lambda: handshake(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)),
    "fails: other CA": lambda: handshake(context("other.pem")),
    "fails: other CA, any name": lambda: handshake(context("other.pem", check_hostname=False)),
    "fails: wrong name": lambda: handshake(context(), "wrong.example"),
    "fails: missing CA file": lambda: context("missing.pem"),
    "fails: no certificate in the file": lambda: context("leaf.key"),
    "fails: excluded cipher": lambda: handshake(context(maximum_version=TLS12, ciphers="ECDHE+CHACHA20")),
    "fails: no client certificate": lambda: handshake(context(), port="mutual"),
    "fails: wrong key": lambda: context().load_cert_chain("leaf.pem", "other.key"),
    "fails: plain server": lambda: handshake(context(), port="smtp"),
    "fails: requests": lambda: requests.get(URL, timeout=60),
    "fails: httpx with asyncio": lambda: asyncio.run(post_async("other.pem")),
    "fails: STARTTLS": lambda: mail("other.pem"),
    "fails: STARTTLS with asyncio": lambda: asyncio.run(mail_async("other.pem")),
    "fails: closed port with asyncio": lambda: asyncio.run(asyncio.open_connection("127.0.0.1", 1)),
    "fails: timeout": silence,
    "SSL_CERT_FILE": from_variable,
}

with tempfile.TemporaryDirectory() as directory:
    os.chdir(directory)
    for file, text in GIVEN["files"].items():
        Path(file).write_text(text)
    for case, run in CASES.items():
        try:
            print(case, run())
        except Exception as error:
            print(case, "raised", type(error).__name__)
            print(case, repr(error), file=sys.stderr)
