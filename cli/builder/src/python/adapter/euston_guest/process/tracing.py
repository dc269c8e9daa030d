"""Adds the current request's trace headers to outgoing requests that have none. The node cannot, on a guest's own socket."""

from typing import Any

from .exchange import trace_headers


def patch_http_client(module: Any) -> None:
    """urllib, urllib3, requests and botocore use this class."""
    end = module.HTTPConnection.endheaders

    def endheaders(self: Any, *args: Any, **options: Any) -> None:
        if (headers := trace_headers()) and not any(line.lower().startswith(b"traceparent:") for line in self._buffer):
            for name, value in headers:
                self.putheader(name, value)
        end(self, *args, **options)

    module.HTTPConnection.endheaders = endheaders


def patch_httpcore(module: Any) -> None:
    create = module.Request.__init__

    def initialize(self: Any, *args: Any, **options: Any) -> None:
        create(self, *args, **options)
        if (headers := trace_headers()) and not any(name.lower() == b"traceparent" for name, _ in self.headers):
            self.headers = [*self.headers, *((name.encode(), value.encode("latin-1")) for name, value in headers)]

    module.Request.__init__ = initialize


PATCHES = {"http.client": patch_http_client, "httpcore": patch_httpcore, "httpcore2": patch_httpcore}
