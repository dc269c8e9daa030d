#!/usr/bin/env python3
"""Runs Go's own tests of its standard library in pods, with -short, and prints the counts of top-level tests.

Needs go and kubectl in PATH, and a cluster on this machine from `euston dev --allow-host-path`.
It fails unless every package runs to its end and only the tests of conformance.txt fail.

Two files that test Go's stand-ins for sockets on wasip1 are left out. For `os`, the tests' exceptions for wasip1 are removed, so that
modes, pipes and links are tested.
"""

import argparse
import json
import re
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

HERE = Path(__file__).resolve().parent
BUILD = HERE.parents[2] / "cli/builder/src/go/adapter/build.sh"
TIMEOUT_SECONDS = 1800


def run(*command: str | Path, stdin: str = "") -> str:
    result = subprocess.run(command, input=stdin.encode(), stdout=subprocess.PIPE, check=True, timeout=TIMEOUT_SECONDS)
    return result.stdout.decode(errors="replace").strip()


def run_pod(name: str, package: str, source: Path) -> str:
    """Returns the log."""
    container = {
        "name": "test",
        "image": f"{name}:latest",
        "args": ["-test.short", "-test.v", "-test.timeout=15m"],
        "workingDir": f"/go/src/{package}",
        "volumeMounts": [{"name": "source", "mountPath": "/go/src", "readOnly": True}],
    }
    spec = {"restartPolicy": "Never", "containers": [container], "volumes": [{"name": "source", "hostPath": {"path": str(source)}}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    uid = run("kubectl", "create", "-f", "-", "-o=jsonpath={.metadata.uid}", stdin=json.dumps(pod))
    try:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline and run("kubectl", "get", "pod", name, "-o=jsonpath={.status.phase}") not in ("Succeeded", "Failed"):
            if failure := run("kubectl", "get", "events", f"--field-selector=involvedObject.uid={uid},reason=FailedMount", "-o=jsonpath={..message}"):
                sys.exit(failure)
            time.sleep(3)
        return run("kubectl", "logs", name)
    finally:
        run("kubectl", "delete", "pod", name)


def expected_failures(package: str) -> set[str]:
    rows = (line.split() for line in (HERE / "conformance.txt").read_text().splitlines())
    return {test for row in rows if row[:1] == [package] for test in row[1:]}


def without_exceptions(source: Path, directory: Path) -> Path:
    """Returns an overlay in which the tests of os no longer skip modes, pipes and relative links on wasip1."""
    copies = {}
    for test in [*source.glob("os/*_test.go"), source / "internal/testenv/testenv_notwin.go"]:
        copy = directory / test.name
        copy.write_text(re.sub(r'(GOOS [=!]=|case "android",) "wasip1"(?!.*IsAbs)', r'\1 "none"', test.read_text()))
        copies[str(test)] = str(copy)
    index = directory / "overlay.json"
    index.write_text(json.dumps({"Replace": copies}))
    return index


def check(package: str, directory: Path, euston: str) -> bool:
    name, source = "go-" + package.replace("/", "-"), Path(run("go", "env", "GOROOT"), "src")
    wasm = directory / f"{name}.wasm"
    settings = [f"GOFLAGS='-overlay={without_exceptions(source, directory)}'"] if package == "os" else []
    run("env", *settings, "sh", BUILD, "-test", "-o", wasm, package)
    run(euston, "image", "push", wasm, f"{name}:latest")
    log = run_pod(name, package, source)
    wasm.with_suffix(".log").write_text(log)
    results = {test: outcome for outcome, test in re.findall(r"^--- (PASS|FAIL|SKIP): ([^\s/]+) ", log, re.MULTILINE)}
    counts = Counter(results.values())
    print(f"{package}: {counts['PASS']} passed, {counts['FAIL']} failed, {counts['SKIP']} skipped", flush=True)
    problems = sorted({test for test, outcome in results.items() if outcome == "FAIL"} - expected_failures(package))
    problems += re.findall(r"--- FAIL: (\w+/(?:tcp|udp)) ", log)
    if not counts["PASS"] or not re.search(r"^(PASS|FAIL)$", log, re.MULTILINE):
        problems.append("the run did not end")
    if problems:
        print(f"  unexpected: {', '.join(problems)}; see {wasm.with_suffix('.log')}", flush=True)
    return not problems


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="for the programs and their logs")
    parser.add_argument("packages", nargs="*", default=["net", "net/http", "crypto/tls", "os"])
    parser.add_argument("--euston", default="euston", help="the binary")
    args = parser.parse_args()
    args.directory.mkdir(parents=True, exist_ok=True)
    passed = [check(package, args.directory.resolve(), args.euston) for package in args.packages]
    sys.exit(0 if all(passed) else 1)


main()
