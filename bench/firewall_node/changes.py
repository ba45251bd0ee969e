"""Measures how long the loader takes for a change: ``changes.py GUESTS RULES ROUNDS NFT``. Prints JSON.

It runs as root in a network namespace of its own, with a store in memory. On a kernel that can't filter a
bridge with state, the few rules per card that need it are left out, and the result says so.
"""

from __future__ import annotations

import asyncio
import json
import re
import sys
import tempfile
import time
from collections.abc import Awaitable
from pathlib import Path
from unittest.mock import AsyncMock

sys.path.insert(0, str(Path(__file__).parents[2] / "tests/shared"))

from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.guests.model.vm_config import VmConfig
from kvorum.network.firewall import kernel as kernel_module
from kvorum.network.firewall import loader as loader_module
from kvorum.network.firewall import stored
from kvorum.network.firewall.kernel import Kernel
from kvorum.network.firewall.loader import Loader, State

ON = "[OPTIONS]\nenable: 1\n"


class Stateless(Kernel):
    def filters_bridges(self) -> bool:
        return True

    def load(self, script: str) -> dict[str, int] | None:
        return super().load(re.sub(r"add rule bridge .*\b(ct|reject)\b.*\n", "", script))


def guest_text(vmid: int, count: int, extra: str = "") -> str:
    source = f"10.{vmid % 250}.{vmid // 250}"
    lines = (f"IN ACCEPT -source {source}.{n % 250} -p tcp -dport {1000 + n}\n" for n in range(count - 1))
    return f"{ON}[RULES]\n{extra}GROUP web\n{''.join(lines)}"


def cluster_text(port: int, friend: int) -> str:
    group = f"[group web]\nIN ACCEPT -source +friends -p tcp -dport {port}\n"
    return f"{ON}[IPSET friends]\n192.0.2.{friend}\n{group}"


async def measure(guests: int, rules: int, rounds: int, paths: Paths) -> dict[str, object]:
    loader_module.KEEP_PORT_S = float("inf")  # the cards have no interfaces
    store, is_whole = MemoryStore(), Kernel(paths).filters_bridges()
    card = "net0: virtio=BC:24:11:00:{:02X}:{:02X},bridge=vmbr0,firewall=1\n"
    configs = [VmConfig.parse(vmid, card.format(*divmod(vmid, 256))) for vmid in range(100, 100 + guests)]
    for config in configs:
        await store.write(f"firewall/{config.vmid}.fw", guest_text(config.vmid, rules // guests))
    await store.write(stored.CONSENT_FILE, stored.GIVEN)
    kernel = Kernel(paths) if is_whole else Stateless(paths)
    loader = Loader(store, paths, kernel, AsyncMock(), lambda: configs, lambda: None)

    async def timed(change: Awaitable[int]) -> float:
        started, version = time.monotonic(), await change
        while loader.version < version:
            await asyncio.sleep(0.002)
        took_s = time.monotonic() - started
        assert loader.state is State.RUNNING and len(loader.plan.cards) == guests, loader.error
        await asyncio.sleep(0.2)  # the loader saves its files
        return took_s

    times: dict[str, list[float]] = {"switch_on": [], "one_guest": [], "ip_set": [], "group_of_all": []}
    await store.write("firewall/cluster.fw", "[OPTIONS]\nenable: 0\n")  # until it is timed
    async with loader.running():
        times["switch_on"].append(await timed(store.write("firewall/cluster.fw", cluster_text(1, 1))))
        for n in range(2, 2 + rounds):
            for name, file, text in (
                ("one_guest", "100", guest_text(100, rules // guests, f"IN DROP -p udp -dport {n}\n")),
                ("ip_set", "cluster", cluster_text(n - 1, n)),
                ("group_of_all", "cluster", cluster_text(n, n)),
            ):
                times[name].append(await timed(store.write(f"firewall/{file}.fw", text)))
    return {"with_state": is_whole, "seconds": times}


with tempfile.TemporaryDirectory() as folder:
    kernel_module.NFT = sys.argv.pop()
    guests, rules, rounds = map(int, sys.argv[1:])
    print(json.dumps(asyncio.run(measure(guests, rules, rounds, Paths.under(Path(folder))))))
