"""One node of the fake API: its status, its storages and its QEMU's capabilities."""

from __future__ import annotations

from aiohttp import web
from fake_world import GIB, WORLD, Network, data, refuse


async def node_status(request: web.Request) -> web.Response:
    name = request.match_info["node"]
    if name not in request.app[WORLD].online:
        return refuse(595, f"No route to host: {name}")
    cpu = {"model": "AMD Ryzen 7 5700G", "mhz": "3800", "flags": "svm", "hvm": "1", "user_hz": 100}
    kernel = {"sysname": "Linux", "release": "6.12.48-amd64", "version": "#1 SMP", "machine": "x86_64"}
    return data(
        {"cpu": 0.08, "uptime": 400_000, "loadavg": ["0.21", "0.34", "0.30"], "wait": 0.0}
        | {"cpuinfo": cpu | {"cpus": 8, "cores": 8, "sockets": 1}, "ksm": {"shared": 0}}
        | {"memory": {"total": 32 * GIB, "used": 6 * GIB, "free": 26 * GIB, "available": 26 * GIB}}
        | {"swap": {"total": 0, "used": 0, "free": 0}, "boot-info": {"mode": "efi"}}
        | {"rootfs": {"total": 100 * GIB, "used": 83 * GIB, "free": 17 * GIB, "avail": 17 * GIB}}
        | {"pveversion": "kvorum/0.7.0", "kvorum": {"accelerator": "kvm"}}
        | {"kversion": "Linux 6.12.48-amd64 #1 SMP", "current-kernel": kernel}
    )


async def cpu_models(request: web.Request) -> web.Response:
    return data(
        [{"name": name, "vendor": "default", "custom": 0} for name in ("x86-64-v2-AES", "host", "max")]
    )


async def machines(request: web.Request) -> web.Response:
    return data([{"id": f"pc-{kind}-10.0", "type": kind, "version": "10.0"} for kind in ("i440fx", "q35")])


async def network(request: web.Request) -> web.Response:
    network = request.app[WORLD].network
    extra = {"changes": network.changes} if network.changes else {}
    rows = [row | {"priority": number, "families": ["inet"]} for number, row in enumerate(network.rows, 1)]
    return web.json_response({"data": rows, "total": len(rows), **extra})


async def change_network(request: web.Request) -> web.Response:
    """Creates, changes or removes an interface. Without a name, it reverts the pending changes."""
    world, form = request.app[WORLD], dict(await request.post())
    network = world.network
    name = request.match_info.get("iface") or str(form.get("iface", ""))
    if world.refuse_settings:
        return refuse(400, "Parameter verification failed.", **world.refuse_settings)
    if request.method == "DELETE" and not name:
        world.network = Network()
        return data(None)
    before = next((row for row in network.rows if row["iface"] == name), {})
    gone = str(form.pop("delete", "")).split(",")
    row = {key: value for key, value in {**before, **form, "iface": name}.items() if key not in gone}
    row |= {key: int(str(row[key])) for key in ("autostart", "bridge_vlan_aware") if key in row}
    network.rows = [other for other in network.rows if other["iface"] != name]
    network.changes += f"@@ -1 +1 @@\n auto lo\n-iface {name} before\n" if before else ""
    if request.method != "DELETE":
        network.rows = sorted([*network.rows, row], key=lambda other: str(other["iface"]))
        network.changes += f"+iface {name} inet static\n+\taddress {row.get('cidr')}\n"
    return data(None)


async def apply_network(request: web.Request) -> web.Response:
    """Applies the pending changes. Like the real API, it rolls them back unless the page confirms."""
    world = request.app[WORLD]
    network = world.network

    def on_done() -> None:
        if network.confirmed:
            network.changes = ""
            return
        reason = "no request from the client that made the change"
        world.tasks[-1].end(f"{reason}; the old configuration was restored, and the change is still pending")

    steps = ["ifreload", "waiting", *["still waiting"] * 8]
    return data(world.begin("pve", "srvreload", "networking", steps, on_done))


async def confirm_network(request: web.Request) -> web.Response:
    network = request.app[WORLD].network
    if not network.reachable:
        return refuse(500, "no network configuration is waiting for confirmation")
    network.confirmed += 1
    return data(None)
