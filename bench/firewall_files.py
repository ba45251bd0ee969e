"""Sets up the firewall's cases for ``event_loop.py``: a blocklist, and a guest's rules."""

from __future__ import annotations

import ipaddress
import itertools
import random
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any

from kvorum.api.declaration import Identity, to_json
from kvorum.api.declaration.encode import success
from kvorum.network.firewall.loader import Loader
from kvorum.network.firewall.model import CLUSTER_FILE, MAX_GUEST_RULES

Steps = Mapping[str, Callable[[], Awaitable[object]]]
ON, DC, VM = "[OPTIONS]\nenable: 1\n", "/cluster/firewall", "/nodes/n1/qemu/100/firewall"
_numbers = itertools.count(1)


async def _loaded(cluster: Any, change: Awaitable[object]) -> None:
    await change
    for node in cluster.nodes.values():
        await node.service(Loader).sync()


async def _encoded(daemon: Any, path: str) -> bytes:
    """Returns an answer as the server sends it. ``cluster.call`` would decode it in the same event loop."""
    await (match := daemon.router.match("GET", path)).load()
    result, _ = await daemon.caller.answer(match, Identity("root@pam"), [])
    return to_json(success(result))


async def blocklist(cluster: Any, largest: bool) -> Steps:
    """Sets up an IP set of 70,000 addresses in random order."""
    addresses = random.Random(1).sample(range(11 << 24, 127 << 24), 70_000 if largest else 10)
    members = "".join(f"{ipaddress.ip_address(each)}\n" for each in addresses)
    await cluster.store.write(CLUSTER_FILE, f"[IPSET friends]\n[IPSET blacklist]\n{members}")
    await _loaded(cluster, cluster.call("PUT", f"{DC}/options", {"enable": 1}))

    async def add(name: str) -> None:
        await _loaded(
            cluster, cluster.call("POST", f"{DC}/ipset/{name}", {"cidr": f"10.0.0.{next(_numbers)}"})
        )

    return {
        "list rules": partial(cluster.call, "GET", f"{DC}/rules"),
        "list members": partial(_encoded, cluster["n1"].daemon, f"{DC}/ipset/blacklist"),
        "explain": partial(cluster.call, "GET", "/kvorum/nodes/n1/firewall/explain", {"source": "192.0.2.1"}),
        "add to another set": partial(add, "friends"),
        "add to the list": partial(add, "blacklist"),
    }


async def guest_rules(cluster: Any, largest: bool) -> Steps:
    """Sets up a guest with as many rules as the API takes. Each rule has four lists."""
    rule = (
        "IN DROP -source 10.0.0.1,10.0.0.3 -dest 10.1.0.1,10.1.0.3 -p tcp -sport 1,3 -dport 1,{} -log info\n"
    )
    rules = "".join(map(rule.format, range(MAX_GUEST_RULES if largest else 5)))
    await cluster.store.write("nodes/n1/qemu-server/100.conf", "net0: virtio,bridge=vmbr0,firewall=1\n")
    await cluster.store.write("firewall/100.fw", f"{ON}[RULES]\n{rules}")
    await _loaded(cluster, cluster.call("PUT", f"{DC}/options", {"enable": 1}))
    return {
        "list": partial(cluster.call, "GET", f"{VM}/rules"),
        "explain": partial(cluster.call, "GET", f"/kvorum{VM}/explain"),
        "change": lambda: _loaded(
            cluster, cluster.call("PUT", f"{VM}/rules/0", {"dport": f"{next(_numbers)}"})
        ),
    }
