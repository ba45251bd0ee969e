"""The containers of the fake API, their templates, and OCI images."""

from __future__ import annotations

import time
from functools import partial

import fake_vms
from aiohttp import web
from fake_cluster import guest_row
from fake_guests import GuestDetails
from fake_storage import store_file
from fake_world import GIB, WORLD, Json, World, data, refuse

DEBIAN = "debian-13-standard_20261028-0524_amd64.tar.xz"
TEMPLATES = {
    "alpine-3.24-default_20261028-1300_amd64.tar.xz": "Alpine 3.24",
    DEBIAN: "Debian 13 (trixie)",
    "debian-14-standard_20261028-0524_amd64.tar.xz": "Debian 14 (forky)",
}
NGINX, NGINX_FILE = "docker.io/library/nginx:latest", "docker.io_library_nginx_latest.tar"
CARD = "name=eth0,bridge=vmbr0,firewall=1,hwaddr=BC:24:11:5A:10:50,ip=dhcp,type=veth"


def add_container(world: World, vmid: int = 130, settings: Json | None = None, node: str = "pve") -> None:
    """Adds a running container. By default, it is "dns"."""
    root = f"local:{vmid}/vm-{vmid}-disk-0.raw,size=8G"
    usual = {"hostname": "dns", "memory": 512, "ostype": "debian", "unprivileged": 1, "net0": CARD}
    own = (settings or usual | {"features": "nesting=1,mount=nfs"}) | {"rootfs": root}
    world.details[vmid] = GuestDetails(own)
    name = own.get("hostname", f"CT{vmid}")
    world.guests[vmid] = {
        "type": "lxc",
        "name": name,
        "node": node,
        "status": "running",
        "since": time.time(),
    }


async def status(request: web.Request) -> web.Response:
    vmid, guest = fake_vms.guest_of(request)
    row = guest_row(vmid, guest) | dict.fromkeys(("id", "node", "maxcpu", "pool"))
    row |= dict.fromkeys(("diskread", "diskwrite", "netin", "netout", "swap", "maxswap"), 0)
    row |= {"pid": 4242} if guest["status"] == "running" else guest.get("crashed", {})
    if "entrypoint" in request.app[WORLD].details[vmid].settings:
        row["kvorum-application"] = 1
    cpus = 2 if guest["status"] == "running" else 0  # it has no limit
    return data(row | {"cpus": cpus, "disk": GIB, "qmpstatus": guest["status"], "ha": {"managed": 0}})


async def config(request: web.Request) -> web.Response:
    details = fake_vms.details_of(request)
    return data({"digest": details.digest(), "lxc": [["lxc.cap.drop", "sys_time"]]} | details.settings)


async def interfaces(request: web.Request) -> web.Response:
    address = {
        "ip-address": f"192.0.2.{request.match_info['vmid']}",
        "ip-address-type": "inet",
        "prefix": "24",
    }
    return data([{"name": "eth0", "hwaddr": "", "hardware-address": "", "ip-addresses": [address]}])


async def create(request: web.Request) -> web.Response:
    world, form, node = request.app[WORLD], await request.post(), request.match_info["node"]
    if form["ostemplate"] not in [row["volid"] for row in world.volumes]:
        return refuse(500, f"volume '{form['ostemplate']}' does not exist")
    vmid, settings = int(str(form["vmid"])), {key: form[key] for key in ("hostname", "net0") if key in form}
    kind = "vzrestore" if "restore" in form else "vzcreate"
    return data(
        world.begin(node, kind, vmid, ["extracting"], lambda: add_container(world, vmid, settings, node))
    )


async def catalogue(request: web.Request) -> web.Response:
    blank = dict.fromkeys(
        ("package", "version", "os", "architecture", "description", "location", "sha256sum"), ""
    )
    common = blank | {"section": "system", "type": "lxc", "size": 90 << 20}
    return data([common | {"template": name, "headline": title} for name, title in TEMPLATES.items()])


async def download(request: web.Request) -> web.Response:
    form = await request.post()
    return store_file(request, "vztmpl", str(form["template"]), 90 << 20, str(form["storage"]))


async def pull(request: web.Request) -> web.Response:
    form = await request.post()
    name = str(form["reference"]).rpartition("/")[2].replace(":", "_")
    return store_file(request, "vztmpl", str(form.get("filename", f"{name}.tar")), 50 << 20)


async def image(request: web.Request) -> web.Response:
    """Every image is nginx."""
    name = request.query["image"]
    if " " in name:
        return refuse(400, "Parameter verification failed.", image=f"'{name}' is not an image's name")
    template, reference = (name, "") if ":vztmpl/" in name else (f"local:vztmpl/{NGINX_FILE}", NGINX)
    is_there = template in [row["volid"] for row in request.app[WORLD].volumes]
    declared = {"volumes": ["/srv/www"], "publish": ["8080:80"], "args": "nginx -g 'daemon off;'"}
    found = {"template": template, "reference": reference, "hostname": "nginx"}
    return data(found | declared if is_there else found)


async def launch(request: web.Request) -> web.Response:
    world, form, node = request.app[WORLD], await request.post(), request.match_info["node"]
    vmid, own = int(str(form["vmid"])), {key: form[key] for key in ("hostname", "net0")}
    add = partial(add_container, world, vmid, own | {"entrypoint": "nginx", "unprivileged": 1}, node)
    return data(world.begin(node, "vzcreate", vmid, ["extracting"], add))


async def running_image(request: web.Request) -> web.Response:
    return data({"reference": NGINX, "file": NGINX_FILE, "ports": ["80/tcp"]})


async def change_image(request: web.Request) -> web.Response:
    vmid, guest = fake_vms.guest_of(request)
    kind = f"vz{request.match_info['action']}image"
    world, form = request.app[WORLD], await request.post()
    settings = world.details[vmid].settings

    def replace_root() -> None:
        if form.get("ostemplate") != NGINX:  # the registry has no newer image
            settings["rootfs"] = f"local:{vmid}/vm-{vmid}-disk-9.raw,size=8G"

    return data(world.begin(guest["node"], kind, vmid, ["shutting down"], replace_root))


async def tags(request: web.Request) -> web.Response:
    return data(["alpine", "latest"])


async def devices(request: web.Request) -> web.Response:
    return data(["/dev/dri/renderD128", "/dev/net/tun"])


async def log(request: web.Request) -> web.Response:
    """Gives one more line to each request, and then nothing."""
    if "lines" in request.query:
        return data({"text": "starting\nset <DB_PASSWORD>\n", "cursor": "1-2", "gap": 0, "running": 0})
    offset = int(request.query.get("cursor", "1-0").partition("-")[2])
    text = "".join(("starting\n", "set <DB_PASSWORD>\n")[offset : offset + 1])
    return data({"text": text, "cursor": f"1-{offset + bool(text)}", "gap": 0, "running": 1})


def add_routes(app: web.Application, api: str) -> None:
    node = f"{api}/nodes/{{node}}"
    container = f"{node}/lxc/{{vmid}}"
    app.add_routes([
        web.post(f"{node}/lxc", create),
        web.delete(container, fake_vms.destroy_guest),
        web.get(f"{container}/status/current", status),
        web.post(f"{container}/status/{{action:start|stop|shutdown|reboot}}", fake_vms.power),
        web.get(f"{container}/config", config),
        web.put(f"{container}/config", fake_vms.set_guest_config),
        web.get(f"{container}/pending", fake_vms.guest_pending),
        web.put(f"{container}/resize", fake_vms.grow_disk),
        web.get(f"{container}/feature", fake_vms.feature),
        web.get(f"{container}/snapshot", fake_vms.snapshots),
        web.post(f"{container}/snapshot", fake_vms.take_snapshot),
        web.post(f"{container}/clone", fake_vms.clone_guest),
        web.post(f"{container}/move_volume", fake_vms.move_disk),
        web.get(f"{container}/migrate", fake_vms.migrate_check),
        web.post(f"{container}/migrate", fake_vms.migrate),
        web.get(f"{container}/interfaces", interfaces),
        web.post(f"{container}/termproxy", fake_vms.offer_console),
        web.get(f"{container}/vncwebsocket", fake_vms.console),
        web.post(f"{api}/kvorum/nodes/{{node}}/lxc/{{vmid}}/{{action:update|revert}}-image", change_image),
        web.get(f"{api}/kvorum/nodes/{{node}}/applications/image", image),
        web.post(f"{api}/kvorum/nodes/{{node}}/applications", launch),
        web.get(f"{api}/kvorum/nodes/{{node}}/lxc/{{vmid}}/image", running_image),
        web.get(f"{node}/aplinfo", catalogue),
        web.post(f"{node}/aplinfo", download),
        web.get(f"{node}/query-oci-repo-tags", tags),
        web.post(f"{node}/storage/{{storage}}/oci-registry-pull", pull),
        web.get(f"{api}/kvorum/nodes/{{node}}/container-devices", devices),
        web.get(f"{api}/kvorum/nodes/{{node}}/lxc/{{vmid}}/log", log),
    ])  # fmt: skip
