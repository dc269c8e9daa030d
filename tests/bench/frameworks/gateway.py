#!/usr/bin/env python3
"""Compares the gateway with nginx before `wasmtime serve`, and adds routes to many.

It needs openssl and the guest `hello-p3`. Both sides reuse an instance for 128 requests, and may use all cores. nginx keeps its
connections to `wasmtime serve`, and sets fewer forwarded headers than Euston. A new route is timed from the start of its POST until a
client that polls gets its first response.
"""

import argparse
import base64
import http.client
import json
import os
import re
import signal
import ssl
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from measure import CONNECTIONS, Command, Counters, free_port, run, started, until

GUEST = Path(__file__).resolve().parents[3] / "wasm-examples/dist/hello-p3.wasm"
GATEWAY_API = "gateway.networking.k8s.io/v1"
# Requests for each instance, on both sides.
REUSE = 128
SAMPLES = 100

NGINX = """
daemon off;
worker_processes auto;
pid nginx.pid;
events { worker_connections 1024; }
http {
    access_log off;
    keepalive_requests 1000000;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    limit_req_zone $binary_remote_addr zone=clients:1m rate=1000000r/s;
    upstream app { server 127.0.0.1:%(upstream)d; keepalive 64; keepalive_requests 1000000; }
    server {
        listen 127.0.0.1:%(port)d ssl;
        ssl_certificate tls.crt;
        ssl_certificate_key tls.key;
        ssl_protocols TLSv1.3;
        proxy_http_version 1.1;
        location / { %(forward)s }
        location /api/ {
            limit_req zone=clients burst=1000000 nodelay;
            rewrite ^/api/(.*) /$1 break;
            proxy_set_header X-Tier gold;
            %(forward)s
        }
    }
}
"""
FORWARD = """proxy_set_header Connection ""; proxy_set_header Host $host; proxy_set_header X-Forwarded-Proto $scheme;
proxy_set_header X-Forwarded-For $remote_addr; proxy_pass http://app;"""


class Options(argparse.Namespace):
    euston: Path
    wasmtime: Path
    seconds: int
    rounds: int
    routes: int


class Api:
    """One connection to the API server."""

    def __init__(self, port: int, kubeconfig: Path) -> None:
        data = dict(re.findall(r"([a-z-]+)-data\"?: \"?([\w+/=]+)", kubeconfig.read_text()))
        pem = {key: base64.b64decode(value).decode() for key, value in data.items()}
        context = ssl.create_default_context(cadata=pem["certificate-authority"])
        with tempfile.NamedTemporaryFile("w") as identity:
            identity.write(pem["client-certificate"] + pem["client-key"])
            identity.flush()
            context.load_cert_chain(identity.name)
        self.connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=60)

    def create(self, version: str, kind: str, name: str, fields: dict[str, object]) -> None:
        meta = {"name": name, "annotations": fields.pop("annotations", {})}
        path = f"/{'apis' if '/' in version else 'api'}/{version}/namespaces/default/{kind.lower()}s"
        body = json.dumps({"apiVersion": version, "kind": kind, "metadata": meta, **fields})
        self.connection.request("POST", path, body, {"content-type": "application/json"})
        response = self.connection.getresponse()
        text = response.read()
        if response.status != 201:
            raise RuntimeError(f"POST {path} returned {response.status} {text[:300]!r}")

    def route(self, name: str, host: str, path: str, has_filters: bool = False) -> None:
        rule: dict[str, object] = {"matches": [{"path": {"value": path}}], "backendRefs": [{"name": "app", "port": 80}]}
        spec = {"parentRefs": [{"name": "public"}], "hostnames": [host], "rules": [rule]}
        fields: dict[str, object] = {"spec": spec}
        if has_filters:
            rule["filters"] = [
                {"type": "URLRewrite", "urlRewrite": {"path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/"}}},
                {"type": "RequestHeaderModifier", "requestHeaderModifier": {"set": [{"name": "X-Tier", "value": "gold"}]}},
            ]
            fields["annotations"] = {"euston.dev/client-rate-limit": "1000000/s"}
        self.create(GATEWAY_API, "HTTPRoute", name, fields)


def serves(connection: http.client.HTTPConnection, host: str, path: str) -> bool:
    connection.request("GET", path, headers={"host": host})
    response = connection.getresponse()
    response.read()
    return response.status == 200


def requests_in(url: str, seconds: int, connections: int = CONNECTIONS) -> int:
    """Fails if any request does."""
    report = run(["wrk", "-t1", f"-c{connections}", f"-d{seconds}s", "--timeout=30s", url], Path.cwd())
    found = re.search(r"([1-9]\d*) requests in", report)
    if not found or "Non-2xx" in report or "Socket errors" in report:
        raise RuntimeError(f"requests failed:\n{report}")
    return int(found[1])


def cost(pids: list[int], url: str, seconds: int) -> tuple[float, float, float]:
    """Requests per second, and the microseconds of CPU time and the context switches of each."""
    before = [Counters.of(pid) for pid in pids]
    requests = requests_in(url, seconds)
    pairs = [(old, Counters.of(pid)) for old, pid in zip(before, pids, strict=True)]
    cpu = sum(new.cpu_seconds - old.cpu_seconds for old, new in pairs)
    switches = sum(new.context_switches - old.context_switches for old, new in pairs)
    return requests / seconds, cpu * 1e6 / requests, switches / requests


def compare(options: Options, scratch: Path, pid: int, https: int, node_port: str) -> None:
    upstream, port = free_port(), free_port()
    (scratch / "nginx.conf").write_text(NGINX % {"upstream": upstream, "port": port, "forward": FORWARD})
    serve: Command = [options.wasmtime, "serve", "-Scli", f"--max-instance-reuse-count={REUSE}", f"--addr=127.0.0.1:{upstream}", GUEST]
    with started(serve, scratch) as back, started(["nginx", "-p", scratch, "-c", "nginx.conf", "-e", "stderr"], scratch) as front:
        time.sleep(10)
        rows = {
            "Euston, a node port without TLS": ([pid], node_port),
            "Euston, no filter": ([pid], f"https://localhost:{https}/"),
            "nginx, no filter": ([front, back], f"https://127.0.0.1:{port}/"),
            "Euston, three filters": ([pid], f"https://localhost:{https}/api/"),
            "nginx, three filters": ([front, back], f"https://127.0.0.1:{port}/api/"),
        }
        # The first round warms up.
        rounds = [[cost(*row, options.seconds) for row in rows.values()] for _ in range(options.rounds + 1)][1:]
    print("| Path | Requests per second | CPU time, µs | Context switches |\n| --- | --- | --- | --- |")
    for index, name in enumerate(rows):
        rate, cpu, switches = (median(one[index][figure] for one in rounds) for figure in range(3))
        print(f"| {name} | {rate:,.0f} | {cpu:.1f} | {switches:.2f} |", flush=True)


def own(number: int) -> tuple[str, str]:
    return f"r{number}.test", "/"


def shared(number: int) -> tuple[str, str]:
    return "shared.test", f"/r{number}"


def add_routes(options: Options, api: Api, port: int) -> None:
    """Half of the routes have their own host, and half share one."""
    client = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    for number in range(options.routes):
        api.route(f"r{number}", *(own if number % 2 else shared)(number))
    time.sleep(10)
    print(f"\n| A new route among {options.routes:,}, from the POST | p50, ms | p99, ms |\n| --- | --- | --- |")
    for name, place, start in (("its own host", own, options.routes), ("the shared host", shared, options.routes + SAMPLES)):
        times = []
        for number in range(start, start + SAMPLES):
            time.sleep(0.2)
            began, (host, path) = time.perf_counter(), place(number)
            api.route(f"r{number}", host, path)
            until(f"{host}{path} is served", lambda: serves(client, host, path), 0.0005)
            times.append((time.perf_counter() - began) * 1000)
        print(f"| {name} | {median(times):.1f} | {sorted(times)[SAMPLES * 99 // 100 - 1]:.1f} |", flush=True)
    with ThreadPoolExecutor() as pool:
        load, changes = pool.submit(requests_in, f"http://localhost:{port}/", 10, 8), 0
        while not load.done():
            changes += 1
            api.route(f"beside{changes}", "localhost", f"/beside{changes}")
        print(f"\nNone of {load.result():,} requests failed while {changes:,} routes were added to their host.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("euston", type=lambda text: Path(text).resolve(), help="the binary to measure")
    parser.add_argument("wasmtime", type=lambda text: Path(text).resolve(), help="wasmtime's binary")
    parser.add_argument("--seconds", type=int, default=3, help="of load in each round")
    parser.add_argument("--rounds", type=int, default=5, help="to take the median of")
    parser.add_argument("--routes", type=int, default=10_000, help="before new ones are timed")
    options = parser.parse_args(namespace=Options())
    # Ends the servers, as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ.pop("RUST_BACKTRACE", None)
    with tempfile.TemporaryDirectory(prefix="euston-bench-") as directory:
        scratch, ports = Path(directory), {flag: free_port() for flag in ("api-port", "agent-port", "ingress-http", "ingress-https")}
        kubeconfig = scratch / "data/kubeconfig"
        os.environ.update(XDG_RUNTIME_DIR=directory, KUBECONFIG=str(kubeconfig), EUSTON_OPTIMIZED_ONLY="true")
        key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key"
        run(f"openssl req -x509 {key} -subj /CN=localhost -out tls.crt".split(), scratch)
        flags = [f"--{flag}={port}" for flag, port in ports.items()]
        with started([options.euston, "dev", "--data-dir=data", *flags], scratch) as pid:
            until("the cluster has a kubeconfig", kubeconfig.exists, 0.1)
            time.sleep(2)
            node_port = run([options.euston, "deploy", GUEST, "--name=app", f"--sandbox-requests={REUSE}"], scratch).strip()
            api = Api(ports["api-port"], kubeconfig)
            api.create("v1", "Secret", "tls", {"stringData": {name: (scratch / name).read_text() for name in ("tls.crt", "tls.key")}})
            listeners = [
                {"name": "http", "protocol": "HTTP", "port": 80},
                {"name": "https", "protocol": "HTTPS", "port": 443, "tls": {"certificateRefs": [{"name": "tls"}]}},
            ]
            api.create(GATEWAY_API, "Gateway", "public", {"spec": {"gatewayClassName": "euston", "listeners": listeners}})
            api.route("plain", "localhost", "/")
            api.route("filtered", "localhost", "/api", has_filters=True)
            compare(options, scratch, pid, ports["ingress-https"], node_port)
            add_routes(options, Api(ports["api-port"], kubeconfig), ports["ingress-http"])


if __name__ == "__main__":
    main()
