"""The guests of the fake API: their configuration and the actions on them."""

from __future__ import annotations

import asyncio
import re
import time

import fake_guests
from aiohttp import web
from fake_cluster import guest_row
from fake_digest import EDITED
from fake_guests import TICKET, GuestDetails
from fake_world import WORLD, Json, Refused, answer_with, data, refuse

from kvorum.api.declaration import JsonBoolean
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict
from kvorum.guests.lifecycle.vm.console.preview import shrink


def guest_of(request: web.Request) -> tuple[int, Json]:
    vmid = int(request.match_info["vmid"])
    guest = request.app[WORLD].guests.get(vmid)
    node = request.match_info["node"]
    if guest is None or guest["node"] != node:
        name = f"nodes/{node}/qemu-server/{vmid}.conf"
        raise Refused(refuse(500, f"Configuration file '{name}' does not exist"))
    return vmid, guest


async def guest_status(request: web.Request) -> web.Response:
    vmid, guest = guest_of(request)
    running = guest["status"] == "running"
    state = request.app[WORLD].ha.state(f"vm:{vmid}")
    managed = {"managed": 1, "state": state} if state else {"managed": 0}
    row = guest_row(vmid, guest) | {"cpus": 2, "qmpstatus": guest["status"], "ha": managed}
    row |= dict.fromkeys(("id", "type", "node", "maxcpu", "pool"))
    row |= dict.fromkeys(("diskread", "diskwrite", "netin", "netout"), 0)
    row["kvorum-backup-progress"] = guest.get("backed_up")
    return data(
        row | ({"pid": 4242, "running-machine": "pc-q35-10.0", "running-qemu": "10.0.3"} if running else {})
    )


def details_of(request: web.Request) -> GuestDetails:
    vmid, guest = guest_of(request)
    return request.app[WORLD].details_of(vmid, guest)


async def guest_config(request: web.Request) -> web.Response:
    _, guest = guest_of(request)
    return data(
        details_of(request).settings | {"name": guest["name"], "digest": details_of(request).digest()}
    )


async def interfaces(request: web.Request) -> web.Response:
    vmid, guest = guest_of(request)
    if guest.get("has_no_agent"):
        return refuse(500, "QEMU guest agent is not running")
    addresses = {"lo": ["127.0.0.1", "::1"], "eth0": ["fe80::1", f"2001:db8::{vmid}", f"192.0.2.{vmid}"]}
    rows = [
        {"name": name, "ip-addresses": [{"ip-address": address} for address in own]}
        for name, own in addresses.items()
    ]
    return data({"result": rows})


async def guest_pending(request: web.Request) -> web.Response:
    return data(details_of(request).pending())


async def set_guest_config(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    vmid, guest = guest_of(request)
    if world.refuse_settings:
        return refuse(400, "Parameter verification failed.", **world.refuse_settings)
    form, details = dict(await request.post()), details_of(request)
    form.pop("kvorum-revert-failed", None)
    if form.pop("digest", "none was sent") != details.digest():
        return answer_with(Conflict(EDITED).because(ErrorCode.EDITED))

    def on_done() -> None:
        details.change(form, guest["status"] == "running")
        guest["name"] = details.settings.get("name", guest["name"])
        guest["tags"] = details.settings.get("tags")

    if request.method == "POST":
        return data(world.begin(guest["node"], "qmconfig", vmid, ["update VM"], on_done))
    on_done()
    return data(None)


async def grow_disk(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    vmid, guest = guest_of(request)
    form = await request.post()
    details = details_of(request)
    disk, extra_gib = str(form["disk"]), float(str(form["size"]).strip("+G"))

    def on_done() -> None:
        text = details.settings[disk]
        size = re.search(r"size=(\d+)G", text)
        assert size is not None
        details.settings[disk] = text.replace(size[0], f"size={int(size[1]) + extra_gib:g}G")

    return data(world.begin(guest["node"], "resize", vmid, [f"resize {disk}"], on_done))


async def create_guest(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    if world.refuse_settings:
        return refuse(400, "Parameter verification failed.", **world.refuse_settings)
    form, node = dict(await request.post()), request.match_info["node"]
    vmid, start = int(str(form.pop("vmid"))), form.pop("start", "0") == "1"
    if vmid in world.guests and form.get("force") != "1":
        return refuse(500, f"unable to create VM {vmid} - VM {vmid} already exists on node '{node}'")

    def on_done() -> None:
        world.details[vmid] = GuestDetails({})
        world.details[vmid].change(form, False)
        name = str(form.get("name", f"VM {vmid}"))
        status = "running" if start else "stopped"
        world.guests[vmid] = {"name": name, "node": node, "status": status, "since": time.time()}

    return data(world.begin(node, "qmcreate", vmid, ["scsi0: created"], on_done))


async def destroy_guest(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    vmid, guest = guest_of(request)
    return data(world.begin(guest["node"], "qmdestroy", vmid, [], lambda: world.guests.pop(vmid)))


async def clone_guest(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    vmid, guest = guest_of(request)
    form = await request.post()
    details = details_of(request)
    newid, name = int(str(form["newid"])), str(form.get("name", f"VM {form['newid']}"))

    def on_done() -> None:
        world.details[newid] = GuestDetails(details.settings | {"name": name})
        world.guests[newid] = {**guest, "name": name, "status": "stopped", "template": 0}

    return data(world.begin(guest["node"], "qmclone", vmid, ["cloning"], on_done))


async def make_template(request: web.Request) -> web.Response:
    vmid, guest = guest_of(request)
    world = request.app[WORLD]
    return data(world.begin(guest["node"], "qmtemplate", vmid, [], lambda: guest.update(template=1)))


async def next_id(request: web.Request) -> web.Response:
    vmid = next(number for number in range(100, 1000) if number not in request.app[WORLD].guests)
    return data(str(vmid))


async def snapshots(request: web.Request) -> web.Response:
    return data(details_of(request).snapshot_rows())


async def take_snapshot(request: web.Request) -> web.Response:
    vmid, guest = guest_of(request)
    details, form = details_of(request), await request.post()
    name, text = str(form["snapname"]), str(form.get("description", ""))
    if any(row["name"] == name for row in details.snapshots):
        return refuse(400, "Parameter verification failed.", snapname=f"there is a snapshot '{name}' already")
    memory = form.get("vmstate") == "1"
    begin = request.app[WORLD].begin
    on_done = details.snapshot
    return data(begin(guest["node"], "qmsnapshot", vmid, ["saving"], lambda: on_done(name, text, memory)))


async def delete_snapshot(request: web.Request) -> web.Response:
    """Deletes a snapshot."""
    vmid, guest = guest_of(request)
    details, name, world = details_of(request), request.match_info["name"], request.app[WORLD]

    def deleted() -> None:
        details.snapshots = [row for row in details.snapshots if row["name"] != name]

    return data(world.begin(guest["node"], "qmdelsnapshot", vmid, [], deleted))


async def describe_snapshot(request: web.Request) -> web.Response:
    text = str((await request.post())["description"])
    for row in details_of(request).snapshots:
        if row["name"] == request.match_info["name"]:
            row["description"] = text
    return data(None)


async def offer_console(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    if world.consoles.refuse:
        return refuse(500, world.consoles.refuse)
    port = 5901 if request.path.endswith("vncproxy") else 5902
    offer = {"port": port, "ticket": TICKET, "user": "root@pam", "upid": "UPID:"}
    return data(offer | ({"cert": ""} if port == 5901 else {}))


async def viewer_file(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    if world.consoles.refuse:
        return refuse(500, world.consoles.refuse)
    proxy = (await request.post())["proxy"]
    text = f"[virt-viewer]\ntype=spice\nproxy=http://{proxy}:3128\n"
    return web.Response(text=text, content_type="application/x-virt-viewer")


async def console(request: web.Request) -> web.StreamResponse:
    """Serves a console's websocket: a display on port 5901, a terminal on 5902."""
    consoles = request.app[WORLD].consoles
    assert request.query["vncticket"] == TICKET
    socket = web.WebSocketResponse(protocols=("binary",))
    await socket.prepare(request)
    serve = fake_guests.display if request.query["port"] == "5901" else fake_guests.terminal
    serving = asyncio.create_task(serve(socket, consoles))
    consoles.open += 1
    try:
        while not serving.done() and not consoles.close_with:
            await asyncio.wait({serving}, timeout=0.05)
        if consoles.close_with:
            # While a task is receiving, aiohttp drops the connection without waiting for an answer.
            # The browser may then get a reset instead of the reason.
            serving.cancel()
            await asyncio.wait({serving})
            await socket.close(code=1008, message=consoles.close_with.encode())
    finally:
        consoles.open -= 1
        serving.cancel()
        await asyncio.gather(serving, return_exceptions=True)
    return socket


async def screenshot(request: web.Request) -> web.Response:
    return web.Response(
        body=shrink(b"P6\n8 5\n255\n" + bytes(fake_guests.COLOUR) * 40), content_type="image/png"
    )


async def migrate_check(request: web.Request) -> web.Response:
    _, guest = guest_of(request)
    running = JsonBoolean(guest["status"] == "running")
    values = [str(value) for value in details_of(request).settings.values()]
    local = [
        {"volid": text.partition(",")[0], "cdrom": JsonBoolean("media=cdrom" in text)}
        | {"is_unused": JsonBoolean.FALSE, "size": 0}
        for text in values
        if text.startswith("local:")
    ]
    findings = guest.get("findings", {})
    refused = {
        node: {"unavailable_storages": [], "obstacles": []} | refusal
        for node, refusal in findings.get("not_allowed_nodes", {}).items()
    }
    others = sorted(request.app[WORLD].online - {guest["node"], *refused})
    answer: Json = {"running": running, "local_disks": local, "local_resources": [], "allowed_nodes": others}
    answer |= {"mapped-resources": [], "mapped-resource-info": {}, "has-dbus-vmstate": JsonBoolean.FALSE}
    return data(answer | {"warnings": {}, "unknown": {}} | findings | {"not_allowed_nodes": refused})


async def power(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    vmid, guest = guest_of(request)
    action = request.match_info["action"]
    if not world.quorate:
        return refuse(500, "no quorum")
    if action == "start" and guest["name"] == "archive":
        return refuse(500, "storage 'tank' is not available on node 'pve3': import the pool first")

    def on_done() -> None:
        if action in ("start", "reboot"):
            details_of(request).started()
        guest.update(
            status="running" if action in ("start", "reboot", "reset") else "stopped", since=time.time()
        )

    return data(world.begin(guest["node"], f"qm{action}", vmid, [f"{action} VM {vmid}"], on_done))


async def migrate(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    vmid, guest = guest_of(request)
    target = str((await request.post())["target"])
    steps = [f"starting migration of VM {vmid} to node '{target}' (10.0.0.2)"]
    steps += [f"migration active, transferred {part} % of 2.0 GiB" for part in (12, 37, 64, 91)]
    steps += ["migration completed, measured downtime 12 ms"]
    upid = world.begin(guest["node"], "qmigrate", vmid, steps, lambda: guest.update(node=target))
    world.tasks[-1].downtime_ms = 1234 if guest["status"] == "running" else None
    return data(upid)


async def cloud_init(request: web.Request) -> web.Response:
    details = details_of(request)
    if request.method == "PUT":
        details.renew_drive()
        return data(None)
    return data(details.cloud_rows())


async def enroll_efi_keys(request: web.Request) -> web.Response:
    vmid, guest = guest_of(request)
    settings = details_of(request).settings

    def on_done() -> None:
        settings["efidisk0"] = f"{settings['efidisk0']},ms-cert=2023k"

    return data(request.app[WORLD].begin(guest["node"], "qmconfig", vmid, ["enrolling"], on_done))


async def feature(request: web.Request) -> web.Response:
    """Only a directory's raw disks lack snapshots."""
    raw = [
        {"disk": key, "storage": str(value).partition(":")[0], "format": "qcow2"}
        for key, value in details_of(request).settings.items()
        if ".raw," in str(value) and "media=cdrom" not in str(value)
    ]
    return data({"hasFeature": int(not raw), "nodes": [], **({"kvorum-convert": raw} if raw else {})})


async def move_disk(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    vmid, guest = guest_of(request)
    form, details = await request.post(), details_of(request)
    disk = str(form.get("disk") or form["volume"])

    def on_done() -> None:
        value = str(details.settings.pop(disk))
        if "target-vmid" in form:
            other = int(str(form["target-vmid"]))
            world.details_of(other, world.guests[other]).settings[str(form["target-disk"])] = value
            return
        details.settings[disk] = f"{form['storage']}:{value.partition(':')[2]}"
        if form.get("delete") != "1":
            details.settings["unused0"] = value.partition(",")[0]

    return data(world.begin(guest["node"], "qmmove", vmid, ["copying", "in step"], on_done))
