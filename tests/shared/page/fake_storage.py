"""Storages of the fake API and the files on them."""

from __future__ import annotations

import json
import re

from aiohttp import web
from fake_digest import digest_of, expect_digest
from fake_world import GIB, WORLD, Json, data, refuse

from kvorum.storage.descriptions import describe
from kvorum.storage.kinds.registry import KINDS


async def kinds(request: web.Request) -> web.Response:
    text = json.dumps([describe(kind) for kind in KINDS.values()])
    return data(json.loads(re.sub(r": (true|false)\b", lambda flag: f": {int(flag[1] == 'true')}", text)))


async def node_storages(request: web.Request) -> web.Response:
    if request.app[WORLD].hides_storages:
        return data([])
    usage = {"enabled": 1, "active": 1, "total": 100 * GIB, "used": 40 * GIB, "avail": 60 * GIB}
    return data(
        [
            {
                "storage": "local",
                "type": "dir",
                "content": "iso,vztmpl,backup,images,rootdir,import",
                "shared": 0,
            }
            | usage,
            {"storage": "shared", "type": "dir", "content": "images,rootdir", "shared": 1, **usage},
        ]
    )


async def entries(request: web.Request) -> web.Response:
    world = request.app[WORLD]
    return data([] if world.hides_storages else [_shown(row) for row in world.storage_entries])


def _shown(entry: Json) -> Json:
    row = {key: value for key, value in entry.items() if "password" not in key and key != "keyring"}
    return row | {key: int(row[key]) for key in ("disable", "shared", "sparse") if key in row}


async def add(request: web.Request) -> web.Response:
    form = {key: str(value) for key, value in (await request.post()).items()}
    if not form.get("disable") and (reason := request.app[WORLD].refuse_scans):
        values = {"storage": form["storage"], "node": "pve", "reason": reason}
        cause = {"code": "storage-test-failed", "values": values}
        return web.json_response({"data": None, "message": reason, "cause": cause}, status=500)
    request.app[WORLD].storage_entries.append(dict(form))
    generated = {"config": {"encryption-key": "{new}"}} if form.get("encryption-key") == "autogen" else {}
    return data({"storage": form["storage"], "type": form["type"], **generated})


def _stored(request: web.Request) -> Json:
    entries = request.app[WORLD].storage_entries
    return next(row for row in entries if row["storage"] == request.match_info["storage"])


async def entry(request: web.Request) -> web.Response:
    return data({"digest": digest_of(_stored(request))} | _shown(_stored(request)))


async def change(request: web.Request) -> web.Response:
    stored, form = _stored(request), dict(await request.post())
    expect_digest(stored, form)
    form.pop("digest", None)
    stored.pop(str(form.pop("delete", "")), None)
    stored |= {key: int(str(text)) if key in ("disable", "shared") else text for key, text in form.items()}
    return data({"storage": stored["storage"], "type": stored["type"]})


async def remove(request: web.Request) -> web.Response:
    world, storage = request.app[WORLD], request.match_info["storage"]
    world.storage_entries = [row for row in world.storage_entries if row["storage"] != storage]
    return data(None)


async def scan(request: web.Request) -> web.Response:
    if reason := request.app[WORLD].refuse_scans:
        return refuse(500, reason)
    if request.match_info["kind"] == "zfs":
        return data([] if request.match_info["node"] == "pve3" else [{"pool": "tank"}])
    if request.match_info["kind"] == "lvm":
        groups = ["big", "pve"] if request.match_info["node"] == "pve2" else ["pve"]
        return data([{"vg": name, "size": GIB, "free": 0} for name in groups])
    if request.match_info["kind"] == "lvmthin":
        pools = {"pve": ["data"], "big": ["fast"] if request.match_info["node"] == "pve2" else []}
        return data([{"lv": name} for name in pools[request.query["vg"]]])
    if request.match_info["kind"] == "iscsi":
        return data(
            [{"target": "iqn.2005-10.org.example:vms", "portal": f"192.0.2.{n}:3260"} for n in (1, 2)]
        )
    if request.match_info["kind"] == "pbs":
        return data([{"store": "store1"}])
    if request.match_info["kind"] == "nfs":
        return data([{"path": "/volume1/vms", "options": "*"}, {"path": "/volume1/home", "options": "*"}])
    return data([{"share": "Data", "description": ""}])


async def volumes(request: web.Request) -> web.Response:
    content, storage = request.query.get("content"), request.match_info["storage"]
    world, node = request.app[WORLD], request.match_info["node"]
    rows = world.backups_elsewhere.get(node, []) if node != "pve" else world.volumes
    rows = [{"format": "raw", "size": 0, "used": 0, "ctime": 0} | row for row in rows]
    return data([r for r in rows if r["volid"].startswith(f"{storage}:") and content in (None, r["content"])])


async def usage(request: web.Request) -> web.Response:
    none = {"gone": 0, "disks": 0, "history": 0, "replicas": 0, "backups": 0}
    guests = [
        none | {"vmid": 101, "disks": 12 * GIB, "history": 3 * GIB, "backups": 6 * GIB},
        none | {"vmid": 102, "replicas": 5 * GIB},
        none | {"vmid": 100, "gone": 1, "backups": 2 * GIB},
    ]
    space = {"total": 100 * GIB, "used": 40 * GIB, "avail": 60 * GIB, "files": 4 * GIB, "other": 8 * GIB}
    return data(space | {"guests": guests, "measured": "all", "overlaps": 0})


async def upload(request: web.Request) -> web.Response:
    form = await request.post()
    file = form["filename"]
    assert isinstance(file, web.FileField)
    return store_file(request, str(form["content"]), file.filename, len(file.file.read()))


async def download(request: web.Request) -> web.Response:
    form = await request.post()
    if form.get("checksum", "").__str__().startswith("00"):
        return refuse(400, "Parameter verification failed.", checksum="the file has another one")
    return store_file(request, str(form["content"]), str(form["filename"]), GIB)


async def metadata(request: web.Request) -> web.Response:
    return data({"filename": "told.iso", "mimetype": "application/octet-stream", "size": GIB})


async def delete(request: web.Request) -> web.Response:
    world, volume = request.app[WORLD], request.match_info["volume"]
    remaining = [row for row in world.volumes if row["volid"] != volume]
    node = request.match_info["node"]
    return data(world.begin(node, "imgdel", volume, [], lambda: setattr(world, "volumes", remaining)))


def store_file(request: web.Request, content: str, name: str, size: int, storage: str = "") -> web.Response:
    world, storage = request.app[WORLD], storage or request.match_info["storage"]
    row: Json = {"volid": f"{storage}:{content}/{name}", "content": content, "format": "raw", "size": size}
    node = request.match_info["node"]

    def store() -> None:
        world.volumes = [*(each for each in world.volumes if each["volid"] != row["volid"]), row]

    return data(world.begin(node, "imgcopy", storage, ["finished file import"], store))
