"""What installing the project adds to it: its metadata, its commands, and the paths of its modules."""

import os
import site

SITE = "/0/.euston/installed"
# This file exists if the project has entry points other than commands.
PLUGINS = f"{SITE}/has-plugins"


def activate() -> None:
    if os.path.isdir(SITE):
        site.addsitedir(SITE)
