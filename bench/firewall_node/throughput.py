"""Measures TCP and small datagrams through a bridge: ``throughput.py GUESTS ROUNDS SECONDS``. Prints JSON.

It runs as root on a kernel that can filter a bridge with state. The cases take turns.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from kvorum.network.firewall import nft
from kvorum.network.firewall.chains import Card, card_chains
from kvorum.network.firewall.last_good import Chooser, Texts

RULES = "".join(f"IN ACCEPT -dport {port} -p {name}\n" for port in range(5, 10) for name in ("tcp", "udp"))
NETWORK = """
ip link add br0 up type bridge
for n in 1 2; do
    ip netns add bench$n
    ip link add tap10${n}i0 up master br0 type veth peer name eth0 address 02:00:00:00:00:0$n netns bench$n
    ip -n bench$n address add 192.0.2.$n/24 dev eth0
    ip -n bench$n link set eth0 up
done
"""


def script(guests: int) -> str:
    """Returns the rules for this many guests. Of the two that talk, only the first is filtered."""
    files = Chooser().choose(Texts(guests={0: f"[OPTIONS]\nenable: 1\n[RULES]\n{RULES}"}), None, None)
    parts = []
    for vmid in (101, *range(1000, 999 + guests)):
        chains = card_chains(
            files.cluster, files.host, files.guests[0], Card(vmid, "net0", "02:00:00:00:00:01")
        )
        parts.append(nft.card_part(f"tap{vmid}i0", vmid, chains, files.cluster.options.log_ratelimit))
    tables = {nft.GUEST_TABLE: nft.guest_table(parts)}
    return nft.script(None, tables) if guests else "\n".join(nft.removal(nft.GUEST_TABLE))


def socket_of(number: int, kind: int) -> socket.socket:
    with Path("/proc/self/ns/net").open() as own, Path(f"/run/netns/bench{number}").open() as other:
        os.setns(other.fileno())
        made = socket.socket(socket.AF_INET, kind)
        os.setns(own.fileno())
    made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    made.settimeout(60)
    return made


def per_second(step: Callable[[], int], seconds: float) -> float:
    started, count = time.monotonic(), 0
    while time.monotonic() < started + seconds:
        count += step()
    return count / (time.monotonic() - started)


def stream(seconds: float) -> float:
    block, room = bytes(1 << 16), bytearray(1 << 20)
    with socket_of(1, socket.SOCK_STREAM) as listener, socket_of(2, socket.SOCK_STREAM) as client:
        listener.bind(("", 9))
        listener.listen()
        client.connect(("192.0.2.1", 9))
        with listener.accept()[0] as server:
            return per_second(lambda: client.send(block) and server.recv_into(room), seconds) / (1 << 20)


def round_trips(seconds: float) -> float:
    with socket_of(1, socket.SOCK_DGRAM) as server, socket_of(2, socket.SOCK_DGRAM) as client:
        server.bind(("", 9))

        def there_and_back() -> int:
            client.sendto(b"x", ("192.0.2.1", 9))
            server.sendto(*server.recvfrom(1))
            return len(client.recv(1))

        return per_second(there_and_back, seconds)


def main(guests: int, rounds: int, seconds: float) -> None:
    subprocess.run(["sh", "-ec", NETWORK], check=True)
    scripts = {"unfiltered": script(0), "one_guest": script(1), "many_guests": script(guests)}
    figures: dict[str, dict[str, list[float]]] = {"mib_s": {}, "round_trips_s": {}}
    for _ in range(rounds):
        for name, text in scripts.items():
            subprocess.run(["nft", "-f", "-"], input=text, text=True, check=True)
            figures["mib_s"].setdefault(name, []).append(stream(seconds))
            figures["round_trips_s"].setdefault(name, []).append(round_trips(seconds))
    print(json.dumps(figures))


main(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]))
