"""Runs a sequence on interpreters, through their standard input and output."""

import contextlib
import os
import select
import subprocess
import uuid
from collections import deque
from dataclasses import dataclass, field

from generate import Operation

START_SECONDS = 300
HUNG, EXITED, NOT_RUN = "(no answer)", "(exited)", "(not run)"


class Stopped(Exception):
    """An interpreter has exited or does not answer."""


class Interpreter:
    def __init__(self, command: list[str]) -> None:
        self.process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.unsent, self.received = "", b""

    def send(self, line: str) -> None:
        self.unsent += line + "\n"

    def flush(self) -> None:
        """A whole sequence fits the pipe. The next answer reports an exit."""
        assert self.process.stdin
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(self.unsent.encode())
        self.unsent = ""

    def answer(self, seconds: float) -> str:
        assert self.process.stdout
        self.flush()
        while b"\n" not in self.received:
            if not select.select([self.process.stdout], [], [], seconds)[0]:
                return HUNG
            if not (more := os.read(self.process.stdout.fileno(), 1 << 16)):
                return EXITED
            self.received += more
        line, _, self.received = self.received.partition(b"\n")
        return line.decode()

    def require(self, line: str) -> None:
        self.send(line)
        if (answer := self.answer(START_SECONDS)) != "ok":
            raise RuntimeError(f"{self.process.args!r}: {line}: {answer}")

    def close(self) -> None:
        with self.process:
            self.process.kill()


@dataclass
class Side:
    """The native processes, or those in pods. Each starts when it is first needed."""

    commands: list[list[str]]
    placeholders: dict[str, str]
    patience: float
    running: dict[int, Interpreter] = field(default_factory=dict)

    def run(self, operations: list[Operation]) -> list[str]:
        name, results = uuid.uuid4().hex, [NOT_RUN] * len(operations)
        processes = {operation.process for operation in operations}
        for process in processes - self.running.keys():
            self.running[process] = Interpreter(self.commands[process])
        for process in processes:
            self.running[process].require(f"begin {name}")
        try:
            self.perform(operations, results)
        except Stopped:
            self.close()
        for process in processes & self.running.keys():
            self.running[process].require("end")
        return results

    def perform(self, operations: list[Operation], results: list[str]) -> None:
        pending: dict[int, deque[int]] = {process: deque() for process in self.running}

        def collect(process: int) -> None:
            index = pending[process].popleft()
            results[index] = self.normalize(operations[index].line, self.running[process].answer(self.patience))
            if results[index] in (HUNG, EXITED):
                raise Stopped

        for index, operation in enumerate(operations):
            process = operation.process
            self.running[process].send(operation.line.format_map(self.placeholders))
            pending[process].append(index)
            if operation.line == "listen" or index + 1 == len(operations) or operations[index + 1].process != process:
                self.running[process].flush()
                while pending[process] and not operation.is_concurrent:
                    collect(process)
        for index in sorted(index for indices in pending.values() for index in indices):
            collect(operations[index].process)

    def normalize(self, line: str, result: str) -> str:
        """Removes what also varies on Linux."""
        if line == "listen" and result.isdigit():
            self.placeholders["port"] = result
            return "ok"
        return "EPIPE" if line.startswith("flood") and result == "ECONNRESET" else result

    def close(self) -> None:
        while self.running:
            self.running.popitem()[1].close()
