"""Threads, greenlets, pipes and signals. Each case passes under CPython on Linux too."""

import asyncio
import contextvars
import gc
import json
import os
import queue
import select
import signal
import socket
import sqlite3
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import greenlet

PATIENCE = 60
POOL = ThreadPoolExecutor(40)


def raises(kind: type[BaseException], function: Callable[..., Any], *args: Any) -> bool:
    try:
        function(*args)
    except kind:
        return True
    return False


def blocked(function: Callable[..., Any], *args: Any) -> Future[Any]:
    future = POOL.submit(function, *args)
    time.sleep(0.1)
    assert not future.done(), future.result()
    return future


def tcp_pair() -> tuple[socket.socket, socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        accepted = blocked(listener.accept)
        return socket.create_connection(listener.getsockname()), accepted.result(PATIENCE)[0]


def test_threads_alternate() -> None:
    barrier, local = threading.Barrier(30, timeout=PATIENCE), threading.local()

    def meet(number: int) -> int:
        local.number = number
        for _ in range(20):
            barrier.wait()
        return int(local.number)

    assert list(POOL.map(meet, range(30))) == list(range(30))


def test_a_thread_that_computes_is_interrupted() -> None:
    counts, is_done = [0, 0], False

    def spin(index: int) -> None:
        while not is_done:
            counts[index] += 1

    futures = [POOL.submit(spin, index) for index in range(2)]
    while min(counts) < 1000:
        pass
    time.sleep(0.01)
    is_done = True
    assert [future.result(PATIENCE) for future in futures] == [None, None]


def test_a_full_socket_stops_only_its_thread() -> None:
    data = os.urandom(1 << 20) * 12
    for near, far in (tcp_pair(), socket.socketpair()):
        with near, far:
            sent = blocked(near.sendall, data)
            assert far.makefile("rb").read(len(data)) == data and sent.result(PATIENCE) is None


def test_a_read_outlives_its_descriptor() -> None:
    for near, far in (tcp_pair(), socket.socketpair()):
        read = blocked(near.recv, 9)
        near.close()
        # They take the free number.
        others = os.pipe()
        os.write(others[1], b"other")
        far.send(b"own")
        assert read.result(PATIENCE) == b"own" and far.recv(1) == b""


def test_a_shutdown_ends_a_read() -> None:
    for near, _far in (tcp_pair(), socket.socketpair()):
        read = blocked(near.recv, 9)
        near.shutdown(socket.SHUT_RDWR)
        near.close()
        assert read.result(PATIENCE) == b""


def test_pipes_and_sockets_share_a_select() -> None:
    (reader, writer), (near, far) = os.pipe(), tcp_pair()
    for wake, expect in ((lambda: far.send(b"x"), near), (lambda: os.write(writer, b"x"), reader)):
        found = blocked(select.select, [reader, near], [], [], PATIENCE)
        wake()
        assert found.result(PATIENCE)[0] == [expect]
        os.read(expect if expect is reader else near.fileno(), 1)
    os.set_blocking(reader, False)
    assert raises(BlockingIOError, os.read, reader, 1)
    os.close(reader)
    assert raises(BrokenPipeError, os.write, writer, b"x")


def test_deep_recursion_in_a_thread_is_an_error() -> None:
    def descend(depth: int) -> Any:
        return list(map(descend, [depth + 1]))

    assert POOL.submit(raises, RecursionError, descend, 0).result(PATIENCE)
    assert POOL.submit(raises, RecursionError, json.loads, "[" * 200_000).result(PATIENCE)


def test_a_busy_database_file_stops_only_its_thread() -> None:
    path = os.path.join(tempfile.mkdtemp(), "busy.db")
    first, second = (sqlite3.connect(path, PATIENCE, check_same_thread=False) for _ in range(2))
    first.executescript("CREATE TABLE t (n); BEGIN; INSERT INTO t VALUES (1)")
    write = blocked(second.executescript, "INSERT INTO t VALUES (2)")
    first.commit()
    write.result(PATIENCE)
    assert first.execute("SELECT sum(n) FROM t").fetchone() == (3,)


def test_an_alarm_interrupts_the_main_thread() -> None:
    def fail(*_: object) -> None:
        raise TimeoutError

    def spin() -> None:
        while True:
            pass

    signal.signal(signal.SIGALRM, fail)
    near, _far = tcp_pair()
    for wait in (spin, lambda: time.sleep(99), lambda: near.recv(1), queue.Queue().get, signal.pause):
        signal.setitimer(signal.ITIMER_REAL, 0.2)
        assert raises(TimeoutError, wait)
    assert (signal.alarm(50), signal.alarm(0), signal.alarm(0)) == (0, 50, 0)
    threading.Timer(0.2, os.kill, [os.getpid(), signal.SIGALRM]).start()
    assert raises(TimeoutError, time.sleep, 99)


def test_greenlets_have_their_own_frames_contexts_and_exceptions() -> None:
    name, main, log = contextvars.ContextVar("name", default="unset"), greenlet.getcurrent(), []

    def run(own: str) -> str:
        name.set(own)
        try:
            raise KeyError(own)
        except KeyError:
            log.append((main.switch(own), name.get(), str(sys.exc_info()[1]), len(traceback.extract_stack())))
        try:
            return str(main.switch())
        finally:
            log.append(f"{own} ended")

    first, second, third = (greenlet.greenlet(run) for _ in range(3))
    assert [first.switch("a"), second.switch("b"), third.switch("c"), name.get(), sys.exc_info()[1]] == ["a", "b", "c", "unset", None]
    assert (second.switch(2), first.switch(1), third.switch(3), first.switch("result"), first.dead) == ((), (), (), "result", True)
    assert raises(OSError, second.throw, OSError) and POOL.submit(raises, greenlet.error, third.switch).result(PATIENCE)
    del third
    gc.collect()
    assert [entry[:3] for entry in log[:3]] == [(2, "b", "'b'"), (1, "a", "'a'"), (3, "c", "'c'")] and log[0][3] <= 2
    assert log[3:] == ["a ended", "b ended", "c ended"], log


def test_sqlalchemy_runs_asynchronously_within_its_pool() -> None:
    import sqlalchemy
    from sqlalchemy.ext.asyncio import create_async_engine

    async def main() -> list[int]:
        engine = create_async_engine(f"sqlite+aiosqlite:///{tempfile.mkdtemp()}/a.db", pool_size=2, max_overflow=0)

        async def query(number: int) -> int:
            async with engine.connect() as connection:
                assert engine.pool.checkedout() <= 2
                return int(await connection.scalar(sqlalchemy.text(f"SELECT {number}")))

        try:
            return await asyncio.gather(*map(query, range(50)))
        finally:
            await engine.dispose()

    assert asyncio.run(main()) == list(range(50))


def test_ended_threads_leave_their_stacks() -> None:
    for _ in range(1500):
        (thread := threading.Thread(target=lambda: greenlet.greenlet(int).switch())).start()
        thread.join()


if __name__ == "__main__":
    for name, case in list(globals().items()):
        if name.startswith("test_"):
            print(name, file=sys.stderr)
            case()
    print("all passed")
