"""The server has TLS, with the CA in ca.pem and the name `db`. At `plain_port`, a server declines TLS."""

import asyncio
import datetime
import socket
from collections.abc import Iterator
from contextlib import closing
from decimal import Decimal
from typing import Any

import asyncpg
import psycopg
import psycopg2
from cases import outcome

VALUES = [-(2**63), 2**40, 0.1, Decimal("-12345678901234567890.5"), "ü'\\", [1, None], datetime.datetime(2100, 1, 2, 3, 4, 5, 6), datetime.timedelta(40000, 1)]
TYPES = "int8 int8 float8 numeric text int4[] timestamp interval".split()
SELECT = "select " + ", ".join(f"(%s)::{name}" for name in TYPES)
USES_TLS = "select ssl from pg_stat_ssl where pid = pg_backend_pid()"


def query(driver: Any, settings: str, *statement: Any) -> object:
    try:
        with closing(driver.connect(settings)) as connection, connection.cursor() as cursor:
            cursor.execute(*statement)
            return cursor.fetchall()
    except driver.Error as error:
        reasons = ("does not support SSL", "verify failed", "does not match", "authentication failed", "refused", "does not exist")
        return type(error).__name__, [reason for reason in reasons if reason in str(error)]


def rows(host: str, port: str, plain_port: str) -> Iterator[tuple[object, ...]]:
    base = f"host={host} port={port} user=app password=s3cret dbname=postgres connect_timeout=30"
    verified = f"hostaddr={socket.gethostbyname(host)} sslmode=verify-full"
    changes = ["", "sslmode=disable", "sslmode=require channel_binding=require", f"sslmode=require port={plain_port}", "password=wrong", "keepalives_idle=30", "host=/no/socket"]
    changes += [f"{verified} host=db sslrootcert={file}" for file in ("ca.pem", "other-ca.pem", "missing.pem", "system")] + [f"{verified} host=other sslrootcert=ca.pem"]
    for driver in (psycopg2, psycopg):
        for index, change in enumerate(changes):
            yield driver.__name__, index, query(driver, f"{base} {change}", USES_TLS)
        yield query(driver, base, SELECT, VALUES), query(driver, base, "select 1 / 0"), query(driver, base, "select 4000000000::oid from pg_sleep(0.3)")
        yield "large", query(driver, base, "select %s", ["x" * 5_000_000]) == [("x" * 5_000_000,)]
        with closing(driver.connect(base)) as connection:
            # psycopg2 declares many of these with too few parameters.
            for one in (connection, connection.info, connection.cursor()):
                yield "properties", len([outcome(getattr, one, name) for name in dir(one) if not name.startswith("_")])
            yield "cancel", outcome(connection.cancel)
        with closing(driver.connect(base)) as connection:
            yield "lost", bool(outcome(connection.cursor().execute, "select pg_terminate_backend(pg_backend_pid())")), bool(connection.closed)
    yield from asyncio.run(asynchronous(base, f"postgres://app:s3cret@{host}:{{}}/postgres?sslmode=require", port, plain_port))


async def asynchronous(settings: str, url: str, port: str, plain_port: str) -> list[tuple[object, ...]]:
    async with await psycopg.AsyncConnection.connect(settings) as connection:
        results = await (await connection.execute(SELECT, VALUES, binary=True)).fetchall()
    async with asyncpg.create_pool(url.format(port), min_size=2, max_size=2) as pool:
        numbered = SELECT % tuple(f"${index + 1}" for index in range(len(VALUES)))
        results += await asyncio.gather(pool.fetchrow(numbered, *VALUES), pool.fetchrow(USES_TLS))
        errors = await asyncio.gather(pool.execute("select pg_sleep(60)", timeout=0.2), asyncpg.connect(url.format(plain_port)), return_exceptions=True)
    return [*results, tuple(type(error).__name__ for error in errors)]
