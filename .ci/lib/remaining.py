"""Reads `cargo metadata`, and prints a nextest filterset of the tests that the default set leaves out."""

import json
import sys

programs = [
    f"binary(={target['name']})"
    for package in json.load(sys.stdin)["packages"]
    for target in package["targets"]
    if not target["test"] and target["kind"] in (["test"], ["example"])
]
print(" | ".join(["test(needs_setup::)", *programs]))
