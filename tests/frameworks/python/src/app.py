"""One application for the end-to-end test. INTERFACE chooses between its ASGI and its WSGI routes."""

import os

import django_site
import fastapi_site
import flask_site
import uvicorn


async def asgi(scope, receive, send):
    site = django_site.asgi if scope.get("path", "").startswith("/django/") else fastapi_site.app
    await site(scope, receive, send)


def wsgi(environ, start_response):
    site = django_site.wsgi if environ["PATH_INFO"].startswith("/django/") else flask_site.app
    return site(environ, start_response)


flask_site.app.secret_key = os.environ["SECRET_KEY"]
app = wsgi if os.environ["INTERFACE"] == "wsgi" else asgi

if __name__ == "__main__":
    uvicorn.run(app)
