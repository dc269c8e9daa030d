"""clients.py HOST uses unchanged client libraries, with the ports and the CA on standard input. Without arguments it waits."""

import asyncio
import hashlib
import io
import json
import random
import smtplib
import ssl
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

if len(sys.argv) == 1:
    time.sleep(3600)
HOST, GIVEN = sys.argv[1], json.load(sys.stdin)
PORTS, CA = GIVEN["ports"], GIVEN["files"]["ca.pem"]
TLS = ssl.create_default_context(cadata=CA)
# boto3 transfers this in three parts.
LARGE = random.Random(1).randbytes(17 << 20)


def failure(function: Callable[..., object], *args: Any, **options: Any) -> str:
    try:
        function(*args, **options)
    except Exception as error:
        return type(error).__name__
    raise AssertionError(f"{function} succeeded")


def use_redis() -> Iterator[object]:
    import redis.asyncio

    options = {"host": HOST, "port": PORTS["redis"], "ssl": True, "ssl_ca_data": CA, "retry": None}
    client = redis.Redis(**options)
    yield client.pipeline().set("a", LARGE[: 1 << 20]).strlen("a").execute(), client.get("a") == LARGE[: 1 << 20]
    with client.pubsub() as subscriber:
        subscriber.subscribe("news")
        yield subscriber.get_message(timeout=30), client.publish("news", "ü"), subscriber.get_message(timeout=30), subscriber.get_message(timeout=0.1)
    yield failure(client.incr, "a"), failure(redis.Redis(**{**options, "ssl_ca_data": None}).ping)
    yield failure(redis.Redis(**options, socket_timeout=1).blpop, "empty", 30)

    async def exchange() -> object:
        async with redis.asyncio.Redis(**options) as client:
            return await asyncio.gather(client.blpop("jobs", 30), client.rpush("jobs", "one"))

    yield asyncio.run(exchange())


def use_mysql() -> Iterator[object]:
    import pymysql

    options = {"host": HOST, "port": PORTS["mysql"], "user": "shop", "database": "shop", "ssl": TLS}
    with pymysql.connect(**options, password="for tests") as connection, connection.cursor() as cursor:
        cursor.execute("CREATE OR REPLACE TABLE t (name TEXT CHARSET utf8mb4, data LONGBLOB)")
        for name, end in (("kept ü", connection.commit), ("undone", connection.rollback)):
            cursor.execute("INSERT INTO t VALUES (%s, %s)", [name, LARGE[:200_000]])
            end()
        yield cursor.execute("SELECT name, md5(data) FROM t"), cursor.fetchall()
        yield cursor.execute("SHOW STATUS LIKE 'Ssl_version'"), cursor.fetchall()
    yield failure(pymysql.connect, **options, password="wrong")


def use_s3() -> Iterator[object]:
    import boto3

    client = boto3.client("s3", "us-east-1", endpoint_url=f"http://{HOST}:{PORTS['s3']}", aws_access_key_id="test", aws_secret_access_key="test")
    client.create_bucket(Bucket="files")
    client.put_object(Bucket="files", Key=HOST, Body=b"cookie")
    yield client.get_object(Bucket="files", Key=HOST)["Body"].read(), failure(client.get_object, Bucket="files", Key="absent")
    client.upload_fileobj(io.BytesIO(LARGE), "files", HOST)
    with tempfile.TemporaryDirectory() as directory:
        client.download_file("files", HOST, f"{directory}/copy")
        with open(f"{directory}/copy", "rb") as file:
            yield hashlib.file_digest(file, "md5").hexdigest()


def use_aiohttp() -> Iterator[object]:
    import aiohttp

    async def post(path: str, tls: Any, seconds: float) -> object:
        async with aiohttp.ClientSession(f"https://{HOST}:{PORTS['https']}", timeout=aiohttp.ClientTimeout(seconds)) as session:
            responses = await asyncio.gather(*(session.post(path, data=LARGE[:size], ssl=tls) for size in (1, 500_000)))
            return [hashlib.md5(await response.read()).hexdigest() for response in responses]

    yield asyncio.run(post("/", TLS, 60)), failure(asyncio.run, post("/", True, 60)), failure(asyncio.run, post("/hold", TLS, 0.5))


def use_smtp() -> Iterator[object]:
    def send(password: str) -> None:
        with smtplib.SMTP(HOST, PORTS["mail"], "client", 60) as client:
            client.starttls(context=TLS)
            client.login("shop", password)
            client.sendmail("shop@example.com", "customer@example.com", f"mail of {sys.platform}")

    threading.Thread(target=send, args=["for tests"]).start()
    yield failure(send, "wrong")


def use_sentry() -> Iterator[object]:
    import sentry_sdk.logger

    sentry_sdk.init(f"http://key@{HOST}:{PORTS['sentry']}/1", release="1", traces_sample_rate=1, auto_enabling_integrations=False)
    sentry_sdk.start_session()
    with sentry_sdk.start_span(name=f"span of {sys.platform}"):
        sentry_sdk.logger.info(f"log of {sys.platform}")
        sentry_sdk.capture_message(f"event of {sys.platform}")
    time.sleep(0.1)
    yield bool(sentry_sdk.capture_message(f"last event of {sys.platform}"))


for use in (use_redis, use_mysql, use_s3, use_aiohttp, use_smtp, use_sentry):
    for result in use():
        print(use.__name__, result)
