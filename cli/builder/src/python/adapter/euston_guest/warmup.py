"""Does during the build what each sandbox would otherwise do for its first request."""

import contextlib
import importlib
import mimetypes
import sys
from collections.abc import Iterable
from typing import Any

from .compat.storage import warn_of_file

# Modules that are imported on first use, by the module that does so.
LATE_IMPORTS = {
    "sys": ["_strptime", "encodings.idna", "encodings.latin_1", "encodings.ascii", "encodings.utf_8_sig", "_colorize"],
    "anyio": ["anyio._backends._asyncio", "anyio.to_thread", "anyio._core._synchronization", "anyio._core._streams"],
    "fastapi": ["fastapi.telemetry._runtime"],
    "jinja2": ["jinja2.ext", "jinja2.debug"],
    "requests": ["netrc"],
    "sqlalchemy": ["euston.sqlalchemy"],
    "zoneinfo": ["tzdata", "importlib.resources.readers"],
    "django": ["euston.django.base"],
}
TEMPLATES_MAX = 200


def import_all(names: Iterable[str]) -> None:
    """A failure only means that the sandbox imports the module, if it needs it."""
    for name in names:
        with contextlib.suppress(Exception):
            importlib.import_module(name)


def warm_packages() -> None:
    import_all([name for user, names in LATE_IMPORTS.items() if user in sys.modules for name in names])
    if not mimetypes.inited:
        mimetypes.init()


def warm_application(app: Any) -> None:
    conf = sys.modules.get("django.conf")
    if conf and conf.settings.configured:
        warm_django(conf.settings)
    if "flask" in sys.modules and isinstance(app, sys.modules["flask"].Flask):
        app.url_map.update()
        for name in app.jinja_env.list_templates()[:TEMPLATES_MAX]:
            with contextlib.suppress(Exception):
                app.jinja_env.get_template(name)
    if "starlette.applications" in sys.modules and isinstance(app, sys.modules["starlette.applications"].Starlette):
        # FastAPI analyses an included router's endpoints when it first looks for a route.
        for route in app.routes:
            with contextlib.suppress(Exception):
                route.matches({"type": "http", "method": "GET", "path": "/\0", "root_path": "", "headers": []})
    if orm := sys.modules.get("sqlalchemy.orm"):
        with contextlib.suppress(Exception):
            orm.configure_mappers()


def warm_django(settings: Any) -> None:
    for database in settings.DATABASES.values():
        if database.get("ENGINE") == "django.db.backends.sqlite3":
            warn_of_file(database.get("NAME", ""))
    if getattr(settings, "ROOT_URLCONF", None):
        # Imports the views, so the build also finds their faults.
        importlib.import_module("django.urls").get_resolver().reverse_dict  # noqa: B018
    for engine in importlib.import_module("django.template").engines.all():
        with contextlib.suppress(Exception):
            engine.engine.template_context_processors  # noqa: B018
            engine.engine.template_loaders  # noqa: B018
    import_all(["django.db.models.sql.compiler", "django.contrib.sessions.serializers", settings.MESSAGE_STORAGE.rpartition(".")[0]])
