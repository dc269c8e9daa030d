"""Hosts in network namespaces, joined by a router in user space that can delay, throttle and drop packets.

Each host has one TUN device, so neither netem nor nftables is needed. Host 1 is the namespace of this process.
"""

import fcntl
import heapq
import itertools
import multiprocessing
import os
import select
import struct
import subprocess
import sys
import time
from collections.abc import Iterable
from contextlib import suppress

CLIENT = 1
HOSTS = 9
DROP = -1.0
QUEUED_PACKETS_MAX = 50_000
# Seconds of traffic that a throttled link queues before it drops packets.
LINK_BUFFER = 0.1
TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
ISOLATED = "EUSTON_OWN_NETWORK"


def isolate() -> None:
    """Runs this program again in new network, mount and PID namespaces. All of its processes end with it."""
    if ISOLATED not in os.environ:
        command = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, "-u", *sys.argv]
        os.execvpe(command[0], command, {**os.environ, ISOLATED: "1"})


def address(host: int) -> str:
    return f"10.77.0.{host}"


def run(*command: str) -> None:
    subprocess.run(command, check=True, timeout=30)


class Network:
    def __init__(self, hosts: Iterable[int]) -> None:
        # One-way delay in seconds, or DROP, at source * HOSTS + destination.
        self._links = multiprocessing.RawArray("d", HOSTS * HOSTS)
        # Bytes per second, or 0 for no limit.
        self._rates = multiprocessing.RawArray("d", HOSTS * HOSTS)
        self._holders: dict[int, subprocess.Popen[bytes]] = {}
        self._devices = {host: self._add(host) for host in [CLIENT, *hosts]}
        multiprocessing.get_context("fork").Process(target=self._route, daemon=True).start()

    def enter(self, host: int) -> list[str]:
        """The prefix that runs a command on a host."""
        return [] if host == CLIENT else ["nsenter", f"--net=/proc/{self._holders[host].pid}/ns/net"]

    def set_link(self, source: int, destination: int, delay: float) -> None:
        self._links[source * HOSTS + destination] = delay

    def set_rate(self, source: int, destination: int, bytes_per_second: float) -> None:
        self._rates[source * HOSTS + destination] = bytes_per_second

    def heal(self) -> None:
        self._links[:] = self._rates[:] = [0.0] * (HOSTS * HOSTS)

    def _add(self, host: int) -> int:
        name = f"tun{host}"
        device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN_NO_PI))
        if host != CLIENT:
            holder = subprocess.Popen(
                ["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"], stdout=subprocess.PIPE
            )
            assert holder.stdout is not None
            holder.stdout.readline()
            self._holders[host] = holder
            run("ip", "link", "set", name, "netns", str(holder.pid))
        ip = [*self.enter(host), "ip"]
        run(*ip, "link", "set", "lo", "up")
        run(*ip, "link", "set", name, "mtu", "9000", "up")
        run(*ip, "address", "add", f"{address(host)}/24", "dev", name)
        return device

    def _route(self) -> None:
        # A busy machine must not add latency that the run did not ask for.
        os.nice(-10)
        sources = {device: host for host, device in self._devices.items()}
        queue: list[tuple[float, int, int, bytes]] = []
        sequence = itertools.count()
        busy_until = [0.0] * (HOSTS * HOSTS)
        while True:
            wait = max(0.0, queue[0][0] - time.monotonic()) if queue else None
            for device in select.select(list(sources), [], [], wait)[0]:
                packet = os.read(device, 65536)
                destination = packet[19]
                if packet[0] >> 4 == 4 and destination in self._devices and len(queue) < QUEUED_PACKETS_MAX:
                    link, now = sources[device] * HOSTS + destination, time.monotonic()
                    delay, rate = self._links[link], self._rates[link]
                    if delay != DROP and busy_until[link] < now + LINK_BUFFER:
                        busy_until[link] = max(now, busy_until[link]) + (len(packet) / rate if rate else 0)
                        heapq.heappush(queue, (busy_until[link] + delay, next(sequence), destination, packet))
            while queue and queue[0][0] <= time.monotonic():
                _, _, destination, packet = heapq.heappop(queue)
                with suppress(OSError):
                    os.write(self._devices[destination], packet)
