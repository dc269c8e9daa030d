"""An HTTP server on WASI 0.2 alone. componentize-py generates `wit_world` during the build."""

from componentize_py_types import Ok  # type: ignore[import-not-found]
from wit_world.imports import types  # type: ignore[import-not-found]


class IncomingHandler:
    """Greets every request."""

    def handle(self, request: types.IncomingRequest, response_out: types.ResponseOutparam) -> None:
        response = types.OutgoingResponse(types.Fields())
        body = response.body()
        types.ResponseOutparam.set(response_out, Ok(response))
        with request, body.write() as stream:
            stream.blocking_write_and_flush(b"Hello, world! This is Python.\n")
        types.OutgoingBody.finish(body, None)
