"""The modules that the build tries to import for the snapshot. The list affects only speed and memory."""

import pkgutil

from ..warmup import LATE_IMPORTS

STANDARD = """
    argparse base64 calendar concurrent.futures.thread configparser csv decimal email.mime.multipart email.mime.text email.policy getpass gzip
    hashlib hmac html http.cookies importlib.resources.readers ipaddress logging.config logging.handlers mimetypes pickle pprint queue secrets
    sqlite3 ssl string tomllib urllib.request uuid euston.db euston.events euston.kv
""".split()
# Not libraries, or their import changes other packages.
NEVER = set("test tests testing docs examples example benchmarks scripts setup conftest pip setuptools pkg_resources wheel uvicorn".split())

# Besides each top-level module. Django's are those that need no settings.
SUBMODULES = {
    "django": """
        core.wsgi core.asgi core.management core.mail core.paginator core.serializers.json core.cache.backends.locmem core.files.storage
        db.models db.models.functions db.models.sql.compiler db.migrations db.backends.sqlite3.base forms shortcuts urls conf.urls conf.urls.static
        views.generic views.debug views.defaults views.csrf views.decorators.cache views.decorators.csrf views.decorators.debug views.decorators.http
        middleware.clickjacking middleware.common middleware.csrf middleware.locale middleware.security
        template.backends.django template.context_processors template.defaulttags template.loader_tags template.loaders.app_directories template.loaders.cached
        templatetags.cache templatetags.i18n templatetags.l10n templatetags.static templatetags.tz utils.translation.trans_real utils.translation.reloader
        contrib.admin contrib.admin.apps contrib.admin.views.main contrib.auth contrib.auth.apps contrib.auth.decorators contrib.auth.hashers
        contrib.auth.password_validation contrib.auth.validators contrib.auth.context_processors contrib.contenttypes.apps
        contrib.messages.apps contrib.messages.middleware contrib.messages.context_processors contrib.sessions.apps contrib.sessions.middleware
        contrib.sessions.backends.db contrib.sessions.serializers contrib.sites.shortcuts contrib.staticfiles.apps contrib.staticfiles.storage
        contrib.messages.storage.fallback conf.locale.en.formats template.loaders.filesystem
    """,
    "fastapi": "middleware.cors middleware.gzip security staticfiles templating",
    "pydantic": "main fields functional_validators functional_serializers networks root_model type_adapter plugin._loader v1",
    "sqlalchemy": "orm dialects.sqlite",
    "starlette": "applications middleware.base middleware.cors staticfiles",
    "httpcore": "_backends.anyio",
    "werkzeug": "middleware.proxy_fix",
}


def candidates(directory: str) -> list[str]:
    packages = sorted(module.name for module in pkgutil.iter_modules([directory]) if module.name not in NEVER and not module.name.startswith("_"))
    names = []
    for package in packages:
        names += [package, *(f"{package}.{name}" for name in SUBMODULES.get(package, "").split())]
        # The adapter's own package is always loaded, so it must not refer to one that may be discarded.
        names += [name for name in LATE_IMPORTS.get(package, ()) if not name.startswith("euston.")]
    return names
