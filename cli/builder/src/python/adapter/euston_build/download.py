"""Downloads and verifies a file. pip and uv download a source package only to build it."""

from __future__ import annotations

import base64
import hashlib
import http.client
import netrc
import os
import ssl
import urllib.request
from urllib.parse import unquote, urlsplit

import certifi

from .mirror import Settings
from .system import BuildError, HashError

DOWNLOAD_SECONDS_MAX = 120


def download(url: str, sha256: str | None, settings: Settings, listed_by: str = "the package index") -> bytes:
    public = urlsplit(url)._replace(netloc=host(url)).geturl()
    if not sha256:
        raise BuildError(f"the package index lists no SHA-256 for {public}, so it cannot be verified")
    request = urllib.request.Request(public, headers={"User-Agent": "euston"})
    if login := credentials(url, settings):
        request.add_unredirected_header("Authorization", f"Basic {base64.b64encode(login.encode()).decode()}")
    try:
        with urllib.request.urlopen(request, timeout=DOWNLOAD_SECONDS_MAX, context=tls_context(url, settings)) as response:
            content: bytes = response.read()
    except (OSError, http.client.HTTPException) as error:
        raise BuildError(f"cannot download {public}: {error}") from None
    return verified(content, sha256, public, listed_by)


def verified(content: bytes, sha256: str, name: str, listed_by: str) -> bytes:
    if hashlib.sha256(content).hexdigest() != sha256:
        raise HashError(f"{name} does not have the SHA-256 that {listed_by} lists")
    return content


def host(url: str) -> str:
    """Includes the port."""
    return urlsplit(url).netloc.rpartition("@")[2]


def credentials(url: str, settings: Settings) -> str | None:
    """USER:PASSWORD from the URL, from an index of the same origin, or from .netrc."""
    for other in [url, settings.get("index-url", ""), *settings.get("extra-index-url", "").split()]:
        parts = urlsplit(other)
        if parts.username is not None and (parts.scheme, host(other)) == (urlsplit(url).scheme, host(url)):
            return f"{unquote(parts.username)}:{unquote(parts.password or '')}"
    try:
        found = netrc.netrc(os.environ.get("NETRC") or os.path.expanduser("~/.netrc")).authenticators(urlsplit(url).hostname or "")
    except (OSError, netrc.NetrcParseError):
        return None
    return f"{found[0]}:{found[2]}" if found else None


def tls_context(url: str, settings: Settings) -> ssl.SSLContext:
    context = ssl.create_default_context()
    context.load_verify_locations(settings.get("cert") or certifi.where())
    if "client-cert" in settings:
        context.load_cert_chain(settings["client-cert"])
    if {host(url), urlsplit(url).hostname} & set(settings.get("trusted-host", "").split()):
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
