"""Serves Django's static files. A container image would have the result of `collectstatic`, and often a web server for it."""

import os
from typing import Any
from urllib.parse import urlsplit

# Those that `collectstatic` leaves out.
PRIVATE = (".", "~")


def find_file(name: str) -> str | None:
    from django.contrib.staticfiles import finders, storage

    if "\0" in name or any(not part or part.startswith(PRIVATE) or part.endswith(PRIVATE) for part in name.split("/")):
        return None
    is_collected = name in getattr(storage.staticfiles_storage, "hashed_files", {}).values()
    path: str | None = storage.staticfiles_storage.path(name) if is_collected else finders.find(name)
    return path if path and os.path.isfile(path) else None


def send_file(request: Any, path: str) -> Any:
    from django.http import HttpResponse
    from django.views.static import serve

    response = serve(request, os.path.basename(path), os.path.dirname(path))
    # An unhashed name stays the same when its file changes.
    response["Cache-Control"] = "max-age=60"
    if hasattr(request, "scope") and response.streaming:
        # Under ASGI, Django would read the whole file too, and warn.
        with response.file_to_stream as file:
            return HttpResponse(file.read(), headers=response.headers)
    return response


send_file.login_required = False  # type: ignore[attr-defined]


def patch_handler(module: Any) -> None:
    resolve, settings = module.BaseHandler.resolve_request, module.settings

    def resolve_request(self: Any, request: Any) -> Any:
        prefix = settings.STATIC_URL
        if not (prefix and request.path.startswith(prefix) and request.method in ("GET", "HEAD")):
            return resolve(self, request)
        from django.apps import apps
        from django.urls import Resolver404, ResolverMatch
        from django.views.static import serve

        path = apps.is_installed("django.contrib.staticfiles") and find_file(request.path.removeprefix(prefix))
        try:
            own = resolve(self, request)
            # The project's route for these files may check permissions. One for all paths does not count.
            if not path or (prefix.strip("/").rpartition("/")[2] in own.route and own.func is not serve):
                return own
        except Resolver404:
            if not path:
                raise
        request.resolver_match = ResolverMatch(send_file, (path,), {})
        return request.resolver_match

    module.BaseHandler.resolve_request = resolve_request


def patch_storage(module: Any) -> None:
    hashed = module.ManifestFilesMixin.stored_name

    def stored_name(self: Any, name: str) -> Any:
        """Without a manifest, a file keeps its name."""
        return hashed(self, name) if self.hashed_files or urlsplit(module.settings.STATIC_URL).netloc else name

    module.ManifestFilesMixin.stored_name = stored_name


PATCHES = {"django.core.handlers.base": patch_handler, "django.contrib.staticfiles.storage": patch_storage}
