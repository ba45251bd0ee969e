"""The firewall in the fake API: kernels that filter, count and log. test_firewall_real.py changes rules."""

from __future__ import annotations

from aiohttp import web
from fake_world import Handler, data

_DIGEST = {"digest": "0" * 40}
_RULE = {"enable": 1, "type": "in", "action": "ACCEPT", **_DIGEST}
RULES = [
    {**_RULE, "pos": 0, "macro": "SSH", "source": "+admins", "comment": "from the office", "log": "info"},
    {**_RULE, "pos": 1, "type": "group", "action": "web"},
    {**_RULE, "pos": 2, "action": "REJECT", "proto": "udp", "dport": "53", "enable": 0}
    | {"source": "2001:db8:1234:5678::/64,198.51.100.0/24", "dest": "192.0.2.10"},
    {**_RULE, "pos": 3, "kvorum-line": "IN ACCEPT -p tpc", "kvorum-trouble": "'tpc' is not a protocol"},
]
PACKET = {"time": 1773435604, "direction": "in", "action": "DROP", "by": {"why": "policy"}, "proto": "tcp"}
PACKET |= {"source": "2001:db8::7", "sport": 40112, "dest": "2001:db8::10", "dport": 23}
NODE = {"state": "running", "stopped": 0, "version": 1, "cards": 1, "local-network": "192.0.2.0/24"}
NODE |= {name: [] for name in ("outdated-files", "unfiltered-guests", "networks", "peers", "servers")}
GUEST = {"state": "running", "cluster": "on", "enabled": 1, "outdated-files": []}
GUEST |= {"cards": [{"key": "net0", "filter": "on"}, {"key": "net1", "filter": "off"}]}


def _hits(file: str) -> list[dict[str, object]]:
    rule = {"why": "rule", "file": file}
    in_group = [({**rule, "pos": 1, "group": "web", "group-pos": pos}, 600) for pos in (0, 1)]
    counts = [({**rule, "pos": 0}, 7), *in_group, ({"why": "policy"}, 31)]
    return [{"direction": "in", "by": by, "packets": count, "bytes": 60 * count} for by, count in counts]


def _always(answer: object) -> Handler:
    async def handle(request: web.Request) -> web.Response:
        return data(answer)

    return handle


def add_routes(app: web.Application, api: str) -> None:
    """Add the paths that the tabs read."""
    cluster, node = "/cluster/firewall", "/nodes/{node}/firewall"
    guest = "/nodes/{node}/{type}/{vmid}/firewall"
    answers: dict[str, object] = {
        "/kvorum/firewall/trial": None,
        f"{cluster}/groups": [{"group": "web", "comment": "HTTP and HTTPS", **_DIGEST}],
        f"{cluster}/macros": [{"macro": "SSH", "descr": "Secure shell", "definition": "tcp 22"}],
    }
    for place in (cluster, node, guest):
        answers[f"{place}/options"] = {"enable": 1, **_DIGEST}
        answers[f"{place}/rules"] = [] if place == node else RULES
    for place in (cluster, guest):
        answers[f"{place}/aliases"] = [{"name": "office", "cidr": "192.0.2.0/24", "ipversion": 4, **_DIGEST}]
        answers[f"{place}/ipset"] = [{"name": "admins", **_DIGEST}]
        answers[f"{place}/refs"] = []
    for place, status, file in ((node, NODE, "cluster"), (guest, GUEST, "guest")):
        answers[f"/kvorum{place}/status"] = status
        answers[f"/kvorum{place}/hits"] = _hits(file)
        answers[f"/kvorum{place}/packets"] = [PACKET]
    for path, answer in answers.items():
        app.router.add_get(api + path, _always(answer))
