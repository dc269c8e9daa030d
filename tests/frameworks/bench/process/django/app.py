"""The benchmark runs this in a pod and under gunicorn, and edits VERSION. It has the applications of a new Django project."""

import sys
import time

from django.conf import settings
from django.contrib import admin
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse, JsonResponse, StreamingHttpResponse
from django.urls import path

VERSION = 0
STARTED = time.time()
settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": {"ENGINE": "euston.django" if sys.platform == "wasi" else "django.db.backends.sqlite3", "NAME": ":memory:"}},
    INSTALLED_APPS=[f"django.contrib.{name}" for name in ("admin", "auth", "contenttypes", "sessions", "messages", "staticfiles")],
    MIDDLEWARE=[
        "django.middleware.security.SecurityMiddleware",
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
    ROOT_URLCONF=__name__,
    SECRET_KEY="for the benchmark",
    STATIC_URL="static/",
)
app = get_wsgi_application()


def version(_request: HttpRequest) -> HttpResponse:
    return JsonResponse({"version": VERSION, "started": STARTED})


def sleep(_request: HttpRequest) -> HttpResponse:
    time.sleep(0.5)
    return HttpResponse()


def download(request: HttpRequest) -> StreamingHttpResponse:
    return StreamingHttpResponse(bytes(65536) for _ in range(int(request.GET["parts"])))


def upload(request: HttpRequest) -> HttpResponse:
    return HttpResponse(str(sum(map(len, iter(lambda: request.read(65536), b"")))))


urlpatterns = [path("", version), path("sleep", sleep), path("download", download), path("upload", upload), path("admin/", admin.site.urls)]
