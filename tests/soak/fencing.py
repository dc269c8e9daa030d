"""Finds a StatefulSet pod that ran beside its replacement, from the log files on the nodes' disks."""

import threading
from collections import defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TextIO

from cluster import CLOCK_SKEWS, Failure

# A process that is paused between a guest's write and its timestamp logs that one line late.
LATE_LINES_MAX = 1


@dataclass
class Instance:
    """The timestamps of one pod's log. They are RFC 3339 in UTC with a fixed length, so they sort as text."""

    first: str = ""
    last: deque[str] = field(default_factory=lambda: deque(maxlen=LATE_LINES_MAX + 1))


def without_skew(timestamp: str) -> str:
    """Corrects the timestamp of a line that a node has just written."""
    written, now = datetime.fromisoformat(timestamp), datetime.now(UTC)
    true = min((written - timedelta(seconds=skew) for skew in CLOCK_SKEWS), key=lambda time: abs(time - now))
    return f"{true:%Y-%m-%dT%H:%M:%S}{timestamp[19:]}"


class Fencing:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        # Open files stay readable after the node has deleted them.
        self._files: dict[tuple[Path, int], tuple[TextIO, str]] = {}
        # By the pod's directory, NAMESPACE_NAME_UID.
        self._instances: dict[str, Instance] = defaultdict(Instance)
        self._lock = threading.Lock()
        # The lines that exist at first are old, and precede all faults.
        self._is_current = False
        self._read()
        self._is_current = True
        threading.Thread(target=self._follow, daemon=True).start()

    def check(self) -> int:
        """Fails if two instances of one name overlap. Returns the number of instances seen so far."""
        by_name: dict[str, list[Instance]] = defaultdict(list)
        with self._lock:
            self._read()
            for pod, instance in self._instances.items():
                if instance.first:
                    by_name[pod.split("_")[1]].append(instance)
            for name, instances in by_name.items():
                instances.sort(key=lambda instance: instance.first)
                for old, new in zip(instances, instances[1:]):
                    if old.last[0] > new.first:
                        raise Failure(f"{name} ran until {old.last[-1]}, and its replacement from {new.first}")
        return sum(map(len, by_name.values()))

    def _follow(self) -> None:
        pause = threading.Event()
        while not pause.wait(0.25):
            with self._lock:
                self._read()

    def _read(self) -> None:
        try:
            for path in self._directory.glob("*/nodes/*/pods/default_fenced-*/main/*.log"):
                key = (path, path.stat().st_ino)
                if key not in self._files:
                    self._files[key] = (path.open(), path.parents[1].name)
        except FileNotFoundError:
            pass
        for file, pod in self._files.values():
            instance = self._instances[pod]
            for line in file.readlines():
                timestamp, _, rest = line.partition(" ")
                if rest.startswith("stdout") and timestamp.endswith("Z") and len(timestamp) == 30:
                    timestamp = without_skew(timestamp) if self._is_current else timestamp
                    instance.first = instance.first or timestamp
                    instance.last.append(timestamp)
