"""Seeded sequences of operations. On Linux, their results do not depend on timing, whichever steps are left out."""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

# The processes 0 and 1 are under test. This one is a peer that always runs natively.
OUTSIDE = 2


@dataclass(frozen=True)
class Operation:
    process: int
    line: str
    # Other processes continue before its result has arrived.
    is_concurrent: bool = False


Step = list[Operation]

FILES = ["a", "b", "d/a", "d/é"]
PATHS = [*FILES, *FILES, "c", "d", "e", "e/a", "d/e", "l", "l/a"]
UNUSUAL_PATHS = ["a/", "c/", "d/", "d/.", "./a", "d//a", "d/../b", "a/b", "n" * 256]
# No target contains "..", so no path leaves the sequence's directory. A leading slash stands for that directory.
TARGETS = [*["a", "b", "c", "d", "d/a", "l"] * 4, "/a"]
MODES = ["644", "666", "600", "755", "777", "700", "444", "640", "000"]
SLOTS = "fgh"


def size(random: Random) -> int:
    return random.choice([0, 1, *(random.randrange(100) for _ in range(5)), 4096, 8193, 65536, 65537, random.randrange(300_000)])


def data(random: Random) -> str:
    return f"{size(random)}:{random.randrange(251)}"


def path(random: Random) -> str:
    return random.choice(UNUSUAL_PATHS if random.random() < 0.05 else PATHS)


def flags(random: Random) -> str:
    access = random.choice(["RDONLY", "WRONLY", "RDWR", "RDWR"])
    if access == "RDONLY":
        return access + random.choice(["", "", "", ",CREAT", ",DIRECTORY", ",NOFOLLOW"])
    chances = {"CREAT": 0.5, "CREAT,EXCL": 0.1, "TRUNC": 0.2, "APPEND": 0.3, "NOFOLLOW": 0.05, "SYNC": 0.03}
    return ",".join([access, *(name for name, chance in chances.items() if random.random() < chance)])


def file_line(random: Random) -> str:
    slot, mode, name = random.choice(SLOTS), random.choice(MODES), path(random)
    either = random.choice([slot, slot, "directory"])
    weights = {
        f"open {slot} {name} {flags(random)} {mode}": 10,
        f"close {slot}": 0.5,
        f"read {either} {size(random)}": 12,
        f"write {slot} {data(random)}": 8,
        f"writev {slot} {data(random)} {data(random)} {data(random)}": 2,
        f"pread {slot} {size(random)} {size(random)}": 4,
        f"pwrite {slot} {data(random)} {size(random)}": 4,
        f"seek {slot} {random.choice([0, size(random), -random.randrange(50)])} {random.randrange(3)}": 6,
        f"ftruncate {slot} {size(random)}": 2,
        f"truncate {name} {size(random)}": 1,
        f"fsync {either}": 1,
        f"fstat {either}": 3,
        f"fchmod {either} {mode}": 1,
        f"chmod {name} {mode}": 2,
        f"umask {random.choice(['000', '022', '027', '077'])}": 1,
        f"utimes {name} {random.randrange(1, 10**9) * 1000 + random.choice([0, 250, 500])}": 2,
        f"mkdir {name} {mode}": 2,
        f"symlink {random.choice(TARGETS)} {random.choice(['c', 'e', 'd/e', name])}": 2,
        f"many {name} {random.choice([200, 900])}": 0.05,
        **{f"{verb} {name} {path(random)}": 2 for verb in ("rename", "link", "same")},
        **{f"{verb} {name} {data(random)}": 2 for verb in ("writefile", "appendfile")},
        **{f"{verb} {name}": 1.5 for verb in ("stat", "lstat", "unlink", "rmdir", "readlink", "list", "readfile")},
    }
    return random.choices(list(weights), list(weights.values()))[0]


def interleaved(random: Random, line: Callable[[Random], str], count: int, switching: float) -> list[Step]:
    steps, process = [], 0
    for _ in range(count):
        process ^= random.random() < switching
        steps.append([Operation(process, line(random))])
    return steps


def files(random: Random) -> list[Step]:
    first = ["mkdir d 777", "symlink d l", *(f"writefile {name} {data(random)}" for name in FILES)]
    opening = [*(f"open {slot} {random.choice('aab')} RDWR 666" for slot in SLOTS), "open directory d RDONLY 000"]
    last = [f"{verb} {name}" for name in dict.fromkeys(PATHS) for verb in ("lstat", "readfile")]
    return [
        *([Operation(0, line)] for line in first),
        *([Operation(process, line)] for process in (0, 1) for line in opening),
        *interleaved(random, file_line, 80, 0.05),
        *([Operation(0, line)] for line in last),
    ]


def lock_line(random: Random) -> str:
    slot, owner = random.choice(SLOTS), random.choice(["process", "process", "file"])
    kind, start, length = random.choice(["shared", "exclusive", "unlocked"]), random.randrange(12), random.randrange(6)
    weights = {
        f"open {slot} {random.choice('aab')} {random.choice(['RDWR', 'RDWR', 'RDONLY', 'WRONLY'])},CREAT 666": 3,
        f"flock {random.choice([slot, slot, 'directory'])} {kind} try": 8,
        f"lock {slot} {owner} {kind} {start} {length} try": 12,
        # Only one lock can conflict with this one, so the result is specified.
        f"holder {slot} {owner} shared {start} 1": 5,
        random.choice(["readfile a", "stat a", "chmod a 600", "truncate a 5", "unlink b", "link a b", "rename b a"]): 2,
    }
    return random.choices(list(weights), list(weights.values()))[0]


def handover(random: Random) -> Step:
    """A process that has waited for a lock reads what the holder wrote last."""
    lock = random.choice(["flock w {}", "lock w process {} 0 0", "lock w file {} 3 1"]).format
    release = random.choice(["close w", lock("unlocked") + " try"])
    return [
        *(Operation(process, "open w waited RDWR,CREAT 666") for process in (1, 0)),
        Operation(0, lock("exclusive") + " try"),
        *(Operation(1, line, True) for line in (lock("shared") + " wait", "read w 9")),
        *(Operation(0, line) for line in ("sleep 30", "write w 9:0", release)),
    ]


def locks(random: Random) -> list[Step]:
    opening = [*(f"open {slot} a RDWR,CREAT 666" for slot in SLOTS), "open directory . RDONLY 000"]
    return [*([Operation(process, line)] for process in (0, 1) for line in opening), *interleaved(random, lock_line, 50, 0.25), handover(random)]


@dataclass(frozen=True)
class End:
    """One end of a connection."""

    process: int
    slot: str

    def __call__(self, verb: str, *arguments: object) -> Operation:
        return Operation(self.process, " ".join(map(str, [verb, self.slot, *arguments])), True)


def transfer(random: Random, writer: End, reader: End) -> tuple[Step, Step]:
    """Writes, and the reads that consume them. A pod buffers 64 KiB, and Linux a few megabytes."""
    writes = [[size(random) for _ in range(random.choice([1, 1, 2, 7]))] for _ in range(random.randint(1, 4))]
    if random.random() < 0.02:
        writes.append([50_000, 1] * 100)
    # Some versions of asyncio never finish a vectored write that ends with an empty buffer.
    writes = [[*sizes, 1] if len(sizes) > 1 else sizes for sizes in writes]
    total = sum(map(sum, writes))
    first = random.randint(0, total)
    return (
        [writer("send", *(f"{length}:{random.randrange(251)}" for length in sizes)) for sizes in writes],
        [reader("receive", count, max(size(random), count // 40, 1)) for count in (first, total - first)],
    )


def signal(writer: End, reader: End) -> Step:
    """The reader continues only when the writer has come this far."""
    return [writer("send", "1:0"), reader("receive", 1, 1)]


def exchange(random: Random, one: End, other: End) -> Step:
    (writes, reads), (answers, answer_reads) = transfer(random, one, other), transfer(random, other, one)
    return random.choice([writes + reads, writes + answers + reads + answer_reads, [one("idle", 10), *signal(one, other)]])


def ending(random: Random, one: End, other: End) -> Step:
    (writes, reads), (answers, answer_reads) = transfer(random, one, other), transfer(random, other, one)
    end, answer_end = other("receive", 1, 1), one("receive", 1, 1)
    choices = [
        [*writes, one("hangup"), *reads, end, end, one("flush")],
        [*writes, one("shutdown"), *reads, end, *answers, other("hangup"), *answer_reads, answer_end, other("flush")],
        [one("hangup"), one("flush"), end, other("flood", 60_000)],
        [one("reset"), end],
        [one("flush"), other("flood", 50)],
    ]
    return signal(other, one) + random.choice(choices)


def sockets(random: Random) -> list[Step]:
    # Only Python has a second kind of socket, which blocks its process.
    style = random.choice(["async", "blocking"])
    if random.random() < 0.1:
        return [[End(0, "client")("connect", host, "{refusing}", style)] for host in ("127.0.0.1", "{host}")]
    if random.random() < 0.4:
        ends, address = [End(0, "client"), End(0, "server")], "127.0.0.1 {port} async"
    else:
        ends, address = [End(0, "client"), End(OUTSIDE, "outside")], f"{{host}} {{port}} {style}"
    opening = [Operation(ends[1].process, "listen"), ends[0]("connect", address), ends[1]("accept")]
    # An interpreter need not send while it waits for its next line.
    exchanges = [exchange(random, *random.sample(ends, 2)) + [end("flush") for end in ends] for _ in range(3)]
    return [opening, *exchanges, ending(random, *random.sample(ends, 2))]


SUBJECTS = {subject.__name__: subject for subject in (files, locks, sockets)}
# The subjects and operations for which a language has no function.
ABSENT = {"python": [], "node": ["locks", "seek", "listen"], "go": ["writev"]}


def generate(language: str, subject: str, seed: int) -> list[Step]:
    steps = SUBJECTS[subject](Random(f"{subject} {seed}"))
    absent = [step for step in steps if step[0].process != OUTSIDE and step[0].line.split()[0] in ABSENT[language]]
    # The other steps need the connection.
    return [] if absent and subject == "sockets" else [step for step in steps if step not in absent]
