"""One application for the end-to-end test."""

import django_site
import fastapi_site
import flask_site
import uvicorn
from asgiref.wsgi import WsgiToAsgi


async def broken(_scope, _receive, send):
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": b"first", "more_body": True})
    raise ValueError("in the middle")


SITES = {"broken": broken, "django": django_site.asgi, "django-wsgi": WsgiToAsgi(django_site.wsgi), "flask": WsgiToAsgi(flask_site.app)}


async def app(scope, receive, send):
    prefix = scope.get("path", "/").split("/")[1]
    if prefix in SITES:
        await SITES[prefix]({**scope, "root_path": f"/{prefix}"}, receive, send)
    else:
        await fastapi_site.app(scope, receive, send)


if __name__ == "__main__":
    uvicorn.run(app)
