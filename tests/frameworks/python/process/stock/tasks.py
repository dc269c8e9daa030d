"""Task queues on the Redis of the variable BROKER. `send` gives each a task, and prints the results."""

import http.server
import os
import threading
import time

import celery
import huey
import redis
import rq
from apscheduler.schedulers.background import BackgroundScheduler
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

PATIENCE = 200
BROKER = os.environ["BROKER"]
app = celery.Celery("tasks", broker=BROKER, backend=BROKER)
consumer = huey.RedisHuey("tasks", url=BROKER)
BARRIER = threading.Barrier(3, timeout=PATIENCE)


def add(first: int, second: int) -> int:
    return first + second


add_in_celery, add_in_huey = app.task(add), consumer.task()(add)


@app.task
def meet() -> int:
    return BARRIER.wait()


def export_from_a_schedule() -> list[str]:
    """The scheduler, its pool, the exporter and the collector each have a thread."""
    paths = []

    class Collector(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["content-length"]))
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
            paths.append(self.path)

    collector, provider, scheduler = http.server.HTTPServer(("127.0.0.1", 0), Collector), TracerProvider(), BackgroundScheduler(timezone="UTC")
    threading.Thread(target=collector.serve_forever, daemon=True).start()
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(f"http://127.0.0.1:{collector.server_port}/v1/traces"), schedule_delay_millis=50))
    scheduler.add_job(lambda: provider.get_tracer("test").start_span("tick").end(), "interval", seconds=0.1, misfire_grace_time=PATIENCE)
    scheduler.start()
    deadline = time.monotonic() + PATIENCE
    while len(paths) < 3 and time.monotonic() < deadline:
        time.sleep(0.05)
    scheduler.shutdown()
    return paths[:3]


def send() -> None:
    print(add_in_celery.apply_async([1, 2], queue="solo").get(PATIENCE))
    print(sorted(result.get(PATIENCE) for result in [meet.apply_async(queue="threads") for _ in range(3)]))
    print(add_in_huey(3, 4).get(blocking=True, timeout=PATIENCE))
    queue = rq.Queue(connection=redis.from_url(BROKER))
    for job in (queue.enqueue("tasks.add", 5, 6), queue.enqueue("time.sleep", 999, job_timeout=1)):
        deadline = time.monotonic() + PATIENCE
        while not (result := job.latest_result()) and time.monotonic() < deadline:
            time.sleep(0.1)
        print(result.return_value, "JobTimeoutException" in (result.exc_string or ""))
    print(export_from_a_schedule())
