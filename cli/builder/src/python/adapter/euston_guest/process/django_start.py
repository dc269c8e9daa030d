"""Does during the build the part of Django's start that needs no settings. This affects only speed."""

import gettext
import glob
from types import ModuleType
from typing import Any

from . import index

# They define models, or import modules that do.
NEED_SETTINGS = """
    admin/models admin/forms auth/admin auth/backends auth/base_user auth/forms auth/middleware auth/mixins auth/models auth/tokens auth/views
    contenttypes/admin contenttypes/fields contenttypes/forms contenttypes/models contenttypes/views sessions/base_session sessions/models
""".split()
DEFAULT_LANGUAGES = ["en_US"]


def prepare(modules: dict[str, ModuleType], adapter: str) -> None:
    root = modules["django"].__path__[0]
    for path in [*(f"{root}/contrib/{name}.py" for name in NEED_SETTINGS), *glob.glob(f"{adapter}/euston/django/*.py")]:
        index.keep_code(path)
    for module in modules.values():
        for value in vars(module).values():
            if type(value).__name__ == "SimpleLazyObject" and value._setupfunc.__qualname__.startswith("_lazy_re_compile"):
                value._setup()
    load_catalogs([f"{root}/conf/locale", *glob.glob(f"{root}/contrib/*/locale")])


def load_catalogs(directories: list[str]) -> None:
    """`gettext` keeps the files that it has parsed, but would search for them again."""
    search: Any = gettext.find
    known = {directory: search("django", directory, DEFAULT_LANGUAGES, True) for directory in directories}

    def find(domain: str, localedir: Any = None, languages: Any = None, all: bool = False) -> Any:
        is_known = (domain, languages, all) == ("django", DEFAULT_LANGUAGES, True) and localedir in known
        return known[localedir][:] if is_known else search(domain, localedir, languages, all)

    gettext.find = find
    for directory in directories:
        gettext.translation("django", directory, DEFAULT_LANGUAGES, fallback=True)
