"""Runs random file, lock and socket operations natively and in pods, and prints the differences. See README.md."""

import argparse
import os
import re
import shlex
import socket
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

from allowed import is_allowed
from execute import EXITED, HUNG, NOT_RUN, Side
from generate import ABSENT, SUBJECTS, Step, generate
from pods import copies

SHRINK_SECONDS = 10
REPORTS_MAX = 12


@dataclass
class Difference:
    # The operation's name and both results, without numbers and digests.
    kind: str
    steps: list[Step]
    transcript: str


@dataclass
class Comparison:
    language: str
    native: Side
    pod: Side
    equal: int = 0
    allowed: int = 0

    def first_difference(self, steps: list[Step]) -> Difference | None:
        operations = [operation for step in steps for operation in step]
        numbers = [number for number, step in enumerate(steps) for _ in step]
        transcript, previous = "", ""
        for number, operation, native, pod in zip(numbers, operations, self.native.run(operations), self.pod.run(operations), strict=True):
            transcript += f"  {operation.process}: {operation.line[:100]} = {native}\n"
            if native in (HUNG, EXITED):
                raise RuntimeError(f"the native interpreter failed:\n{transcript}")
            if native == pod:
                self.equal += 1
            elif is_allowed(self.language, f"{previous}; {operation.line}: {native} -> {pod}"):
                # The states may differ from here on.
                self.allowed += 1
                return None
            elif NOT_RUN not in (native, pod):
                kind = re.sub(r"\b([0-9a-f]{8}|\d+)\b", "N", f"{operation.line.split()[0]}: {native} -> {pod}")
                return Difference(kind, steps[: number + 1], f"{transcript}     but in the pod: {pod}")
            previous = operation.line
        return None

    def shrink(self, found: Difference) -> Difference:
        """Leaves out ever smaller runs of steps while the same kind of difference remains."""
        deadline, width = time.monotonic() + SHRINK_SECONDS, len(found.steps)
        while width := min(width, len(found.steps)) // 2:
            end = len(found.steps) - 1
            while end > 0 and time.monotonic() < deadline:
                start = max(end - width, 0)
                shorter = self.first_difference(found.steps[:start] + found.steps[end:])
                if shorter and shorter.kind == found.kind:
                    found = shorter
                end = min(start, len(found.steps) - 1)
        return found

    def report(self, subject: str, seeds: range) -> bool:
        """Prints one sequence for each kind of difference, and returns whether there was none."""
        self.equal = self.allowed = 0
        kinds: set[str] = set()
        for seed in seeds:
            found = self.first_difference(generate(self.language, subject, seed))
            if found and found.kind not in kinds:
                kinds.add(found.kind)
                print(f"--only {subject} --seed {seed} --count 1\n{self.shrink(found).transcript}", flush=True)
            if len(kinds) == REPORTS_MAX:
                break
        if not kinds:
            print(f"{subject}: {self.equal} equal results, {self.allowed} allowed differences", flush=True)
        return not kinds


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("language", choices=ABSENT)
    parser.add_argument("--native", type=shlex.split, required=True, help="the interpreter's command, without the directory")
    parser.add_argument("--pod", type=shlex.split, required=True, action="append", help="the same in a pod; repeat it for a second pod")
    parser.add_argument("--deployment", help="runs the command of --pod in two new pods like this Deployment's, on a new volume")
    parser.add_argument("--volume", default="/data", help="the directory that the pods share")
    parser.add_argument("--host", default="host.euston.internal", help="the pods' name for this machine's loopback address")
    parser.add_argument("--only", nargs="+", choices=SUBJECTS, default=list(SUBJECTS))
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=20, help="sequences for each subject")
    parser.add_argument("--patience", type=float, default=60, help="seconds until an operation in a pod counts as hung")
    return parser.parse_args()


def main() -> None:
    options = parse_options()
    with ExitStack() as stack:
        if options.deployment:
            names = stack.enter_context(copies(options.deployment, options.volume))
            options.pod = [["kubectl", "exec", "-i", name, "--", *options.pod[0]] for name in names]
        scratch = stack.enter_context(tempfile.TemporaryDirectory())
        refusing = stack.enter_context(socket.socket())
        refusing.bind(("127.0.0.1", 0))
        outside = [sys.executable, str(Path(__file__).with_name("interpreter.py")), scratch]

        def side(commands: list[list[str]], directory: str, host: str, patience: float) -> Side:
            port = str(refusing.getsockname()[1])
            processes = [[*commands[0], directory], [*commands[-1], directory], outside]
            return stack.enter_context(closing(Side(processes, {"host": host, "refusing": port, "port": port}, patience)))

        # Permissions do not restrict a pod, like root in a container.
        as_root = ["unshare", "--map-root-user"] if os.geteuid() else []
        native = side([as_root + options.native], scratch, "127.0.0.1", 120)
        comparison = Comparison(options.language, native, side(options.pod, options.volume, options.host, options.patience))
        seeds = range(options.seed, options.seed + options.count)
        passed = [comparison.report(subject, seeds) for subject in options.only if subject not in ABSENT[options.language]]
    sys.exit(not all(passed))


if __name__ == "__main__":
    main()
