import sys
import time
from importlib import metadata

import click


def main() -> None:
    print("notes", metadata.version("notes"), *sys.argv[1:], flush=True)
    if sys.argv[1:] == ["work"]:
        time.sleep(3600)


@click.command()
def greet() -> None:
    print("hello from a plugin")
