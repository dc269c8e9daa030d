"""Keeps a directory equal to a working tree.

Cargo judges freshness by path and modification time. Here the path is constant, and a file gets a new time exactly when its
content changes, also when it returns to an older content.
"""

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from checksums import remove


def update(checkout: Path, source: Path, kept: Sequence[str]) -> None:
    """Copies the files of `source` that git does not ignore, and deletes all others outside the directories `kept`."""
    # Neither a calling hook's variables nor the user's filters and hooks may apply to the copy.
    env = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    files = subprocess.run(listing, cwd=source, env=env, check=True, stdout=subprocess.PIPE).stdout
    env |= {"GIT_DIR": str(checkout / ".git"), "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_SYSTEM": os.devnull}

    def git(*arguments: str, cwd: Path = checkout, stdin: bytes = b"") -> None:
        subprocess.run(["git", *arguments], cwd=cwd, env=env, input=stdin, check=True, stdout=subprocess.DEVNULL)

    # With a new index, git compares the content of every file.
    remove(checkout / ".git")
    checkout.mkdir(exist_ok=True)
    git("init", "--quiet")
    git("update-index", "--add", "--remove", "-z", "--stdin", cwd=source, stdin=files)
    git("-c", "user.name=CI", "-c", "user.email=", "-c", "gc.auto=0", "commit", "--quiet", "--message", "The tree under test")
    git("read-tree", "HEAD")
    git("update-index", "-q", "--refresh")
    git("checkout-index", "--all", "--force", "--index")
    git("clean", "-ffdxq", *(f"--exclude=/{directory}" for directory in kept))
