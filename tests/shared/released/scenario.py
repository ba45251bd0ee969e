"""Stores every kind of data on three nodes, and notes in a manifest what later releases must find.

``record.py`` runs this with a release's own code and its own ``three_nodes``. Each step names the first
release that has it. The last step cuts the whole cluster's power in the middle of a failover.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import importlib
import json
import logging
import os
import re
import shutil
import sys
import tarfile
import time
import traceback
from collections import defaultdict
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import archive
import guests_world
import msgspec
import pyotp
import pytest
import tpm_secret
from archive import ROOT

import kvorum
from kvorum.core.paths import Paths
from kvorum.store import MakeDirectory, Rename, StoreClient
from kvorum.store.daemon import running_store

RELEASE = tuple(map(int, kvorum.__version__.split(".")[:2]))
SERVERS = json.loads(sys.argv[1])
QCOW2, RAW = "local:0.00390625,format=qcow2", "local:0.00390625,format=raw"
NEVER = "2099-1-1"
USER, PASSWORD = "joe@pve", "correct horse"
NOTES = "Grüße from before the upgrade"
Step = Callable[["Recording"], Awaitable[None]]
STEPS: list[Step] = []


def since(*release: int) -> Callable[[Step], Step]:
    def add(step: Step) -> Step:
        STEPS.extend([step] if release <= RELEASE else [])
        return step

    return add


def module(*names: str) -> Any:
    """Returns a module that releases have under different names."""
    for name in names:
        with contextlib.suppress(ImportError):
            return importlib.import_module(f"kvorum.{name}")
    raise LookupError(names)


def find(name: str, *modules: str) -> Any:
    """Returns something that releases have in different modules."""
    for each in modules:
        with contextlib.suppress(LookupError, AttributeError):
            return getattr(module(each), name)
    raise LookupError(name)


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(180):
        while not condition():
            await asyncio.sleep(0.05)


class Recording:
    """A cluster, and the manifest of its data."""

    def __init__(self, cluster: Any) -> None:
        self.cluster = cluster
        self.call = cluster.call
        self.run = cluster.run
        self.patch = pytest.MonkeyPatch()
        self.manifest: dict[str, Any] = defaultdict(list)
        self.writes = 0
        self.server: Any = None

    async def setting(self, verb: str, path: str, values: dict[str, Any], shown_at: str = "") -> None:
        await self.call(verb, path, values)
        await self.note(shown_at or path, values)

    async def note(self, path: str, values: dict[str, Any]) -> None:
        """Note those of a setting's values that the release shows."""
        answer = await self.call("GET", path)
        rows = answer if isinstance(answer, list) else [answer]
        shown = [{k: v for k, v in values.items() if archive.text(row.get(k)) == str(v)} for row in rows]
        assert any(shown), (path, answer)
        self.manifest["settings"].append({"path": path, "values": max(shown, key=len)})

    # Guests

    def config_path(self, vmid: int) -> str:
        return self.cluster.store.guests()[str(vmid)]

    def node_of(self, vmid: int) -> str:
        return self.config_path(vmid).split("/")[1]

    def guest(self, vmid: int) -> str:
        return f"/nodes/{self.node_of(vmid)}/{'lxc' if '/lxc/' in self.config_path(vmid) else 'qemu'}/{vmid}"

    async def do(self, vmid: int, action: str, **parameters: object) -> None:
        await self.run("POST", f"{self.guest(vmid)}/{action}", parameters)

    async def create(self, vmid: int, node: str, **settings: object) -> None:
        """Create a VM, start it, and write to its disks."""
        tiny = {"vmid": vmid, "memory": 32, "vga": "none", "kvm": 0, "scsihw": "virtio-scsi-single"}
        await self.run("POST", f"/nodes/{node}/qemu", tiny | settings)
        await self.do(vmid, "status/start")
        await self.write(vmid)

    def images(self, vmid: int) -> dict[str, Path]:
        text = self.cluster.store.read(self.config_path(vmid)).text.partition("\n[")[0]
        folders = {"local": ROOT / self.node_of(vmid) / "state/vz", "shared": ROOT / "shared"}
        disks = re.findall(
            r"(?m)^(scsi\d|efidisk0|tpmstate0|rootfs|mp\d): (\w+):(?:\S*/)?(\d+/[^,\s]+)", text
        )
        return {key: folders[storage] / "images" / name for key, storage, name in disks}

    def state(self, vmid: int) -> dict[str, str]:
        return {key: archive.digest(image) for key, image in self.images(vmid).items()}

    async def monitor(self, vmid: int, line: str) -> str:
        manager = self.cluster[self.node_of(vmid)].service(
            find("GuestManager", "guests.lifecycle.manager", "lifecycle.manager", "guests")
        )
        return await manager.running(vmid).monitor.execute("human-monitor-command", {"command-line": line})

    async def io(self, vmid: int, key: str, *commands: str) -> None:
        for command in (*commands, "flush"):
            assert not (answer := await self.monitor(vmid, f'qemu-io -d {key} "{command}"')).strip(), answer

    async def write(self, vmid: int) -> dict[str, str]:
        """Give each disk of a running VM a content that no other has had. Returns the checksums."""
        for key in self.images(vmid):
            self.writes += 1
            byte = self.writes
            await self.io(
                vmid, key, f"write -P {byte} 65k 3k", f"write -P {byte} {byte % 50 * 67 + 128}k 70k"
            )
        return self.state(vmid)

    async def mark_memory(self, vmid: int) -> str:
        """Let a VM's memory have a mark that no disk has. Returns the mark."""
        mark, sector = os.urandom(8), ROOT.parent / "sector"
        halt = b"\xf4\xeb\xfd".ljust(8, b"\0")
        sector.write_bytes((halt + mark).ljust(510, b"\0") + b"\x55\xaa")
        await self.io(vmid, "scsi0", f"write -s {sector} 0 512")
        await self.monitor(vmid, "system_reset")
        async with asyncio.timeout(120):
            # The mark alone could be from the boot before the reset. The BIOS would then still clear it.
            while "EIP=00007c01" not in await self.monitor(vmid, "info registers"):
                await asyncio.sleep(0.2)
        assert mark[::-1].hex() in await self.monitor(vmid, archive.SHOW_MARK)
        await self.io(vmid, "scsi0", "write -P 0 0 512")
        return mark[::-1].hex()

    async def snapshot(self, vmid: int, name: str, memory: str = "") -> None:
        await self.do(vmid, "snapshot", snapname=name, **({"vmstate": 1} if memory else {}))
        noted = {"vmid": vmid, "name": name, "disks": self.state(vmid), "memory": memory}
        self.manifest["snapshots"].append(noted)

    async def add_job(self, vmid: int, target: str, number: int = 0, **options: object) -> None:
        job = {"id": f"{vmid}-{number}", "type": "local", "target": target, "schedule": NEVER, **options}
        await self.call("POST", "/cluster/replication", job)
        await self.replicate(vmid, number)

    async def replicate(self, vmid: int, number: int = 0) -> None:
        await self.run("POST", f"/kvorum/nodes/{self.node_of(vmid)}/replication/{vmid}-{number}/run")

    def copy(self, vmid: int, node: str, what: str, disks: dict[str, str]) -> None:
        noted = {"vmid": vmid, "node": node, "what": what, "time": time.time(), "disks": disks}
        self.manifest["copies"].append(noted)

    async def back_up(
        self, vmid: int, storage: str, content: Any = None, **options: object
    ) -> dict[str, Any]:
        """Make a backup, and note it with the present content of the guest."""
        node = self.node_of(vmid)

        async def listed() -> set[str]:
            rows = await self.call("GET", f"/nodes/{node}/storage/{storage}/content", {"content": "backup"})
            return {row["volid"] for row in rows if row.get("vmid") == vmid}

        before = await listed()
        await asyncio.sleep(1)  # a backup's name has the second
        await self.run("POST", f"/nodes/{node}/vzdump", {"vmid": vmid, "storage": storage, **options})
        (volid,) = await listed() - before
        noted = {"vmid": vmid, "node": node, "volid": volid, "disks": content or self.state(vmid)}
        self.manifest["backups"].append(noted)
        return noted

    async def manage(self, vmid: int) -> None:
        await self.setting("POST", "/cluster/ha/resources", {"sid": f"vm:{vmid}", "max_restart": 2})
        await self.until_started(vmid)
        await asyncio.sleep(5)  # until the manager has heard that the VM runs

    async def until_started(self, vmid: int) -> None:
        async with asyncio.timeout(180):
            while True:
                rows = await self.call("GET", "/cluster/ha/status/current")
                if any(row.get("sid") == f"vm:{vmid}" and row.get("state") == "started" for row in rows):
                    with contextlib.suppress(Exception):
                        if "running" in await self.monitor(vmid, "info status"):
                            return
                await asyncio.sleep(0.3)


@since(0, 1)
async def keys(r: Recording) -> None:
    for node in r.cluster.nodes.values():
        ensure = find("ensure_node_files", "cluster.keys.node_files", "cluster.node_files")
        await ensure(node.store, node.paths)
    r.manifest["join token"] = (await r.call("POST", "/kvorum/cluster/tokens", {"minutes": 60}))["token"]
    (row,) = await r.call("GET", "/kvorum/cluster/tokens")
    await r.note("/kvorum/cluster/tokens", {"id": row["id"], "state": "open"})


@since(0, 1)
async def users(r: Recording) -> None:
    await r.setting("PUT", "/cluster/options", {"keyboard": "de", "mac_prefix": "BC:24:12"})
    await r.setting("PUT", "/nodes/n2/config", {"wakeonlan": "02:00:5e:00:53:02"})
    await r.setting("POST", "/access/groups", {"groupid": "team", "comment": NOTES})
    await r.setting("POST", "/access/roles", {"roleid": "Operator", "privs": "VM.Audit,VM.PowerMgmt"})
    await r.setting("POST", "/pools", {"poolid": "web", "comment": NOTES})
    await r.call("PUT", "/access/users/root@pam", {"email": "root@example.com"})
    user = {"userid": USER, "password": PASSWORD, "groups": "team", "email": "joe@example.com"}
    await r.setting("POST", "/access/users", user)
    await r.call("PUT", "/access/acl", {"path": "/pool/web", "groups": "team", "roles": "Operator"})
    token = await r.call("POST", f"/access/users/{USER}/token/ci", {"privsep": 0})
    await r.call("POST", "/access/users", {"userid": "ann@pve", "password": PASSWORD})
    login = await r.call("POST", "/access/ticket", {"username": "ann@pve", "password": PASSWORD})
    totp, factors = pyotp.TOTP(pyotp.random_base32()), f"/access/tfa/{USER}"
    factor = {"type": "totp", "totp": totp.provisioning_uri(), "value": totp.now(), "password": PASSWORD}
    await r.call("POST", factors, factor, user=USER)
    recovery = await r.call("POST", factors, {"type": "recovery", "password": PASSWORD}, user=USER)
    r.manifest["login"] = {
        "user": USER,
        "password": PASSWORD,
        "tickets": {"ann@pve": login["ticket"]},
        "token": f"{token['full-tokenid']}={token['value']}",
        "totp": totp.secret,
        "recovery": recovery["recovery"][0],
        "sees": [100],
    }


@since(0, 1)
async def snapshots(r: Recording) -> None:
    await r.create(100, "n1", scsi0=QCOW2, scsi1=QCOW2.replace("local", "shared"), name="web01")
    await r.call("PUT", "/pools/web", {"vms": 100})
    await r.snapshot(100, "disks")
    await r.write(100)
    await r.snapshot(100, "whole", await r.mark_memory(100))
    await r.write(100)
    await r.call("PUT", f"{r.guest(100)}/config", {"memory": 96})
    await r.note(f"{r.guest(100)}/pending", {"key": "memory", "value": 32, "pending": 96})


@since(0, 1)
async def template_and_hibernated_clone(r: Recording) -> None:
    await r.create(101, "n2", scsi0=QCOW2)
    await r.do(101, "status/stop")
    await r.do(101, "template")
    await r.do(101, "clone", newid=102)
    await r.do(102, "status/start")
    await r.write(102)
    mark = await r.mark_memory(102)
    await r.do(102, "status/suspend", todisk=1, statestorage="local")
    r.manifest["hibernated"].append({"vmid": 102, "template": 101, "memory": mark})


@since(0, 1)
async def efi_disk_and_tpm(r: Recording) -> None:
    """The test sets the bytes, because the firmware would boot for minutes without KVM."""
    disks = {"efidisk0": "local:1,efitype=4m,format=raw", "tpmstate0": "local:1,version=v2.0"}
    vm = {"vmid": 113, "memory": 32, "vga": "none", "kvm": 0, "machine": "q35", "bios": "ovmf", "freeze": 1}
    await r.run("POST", "/nodes/n2/qemu", vm | disks)
    for key, offset, data in (
        ("efidisk0", 64 << 10, NOTES.encode()),
        ("tpmstate0", 0, tpm_secret.state_with_secret(ROOT.parent / "tpm")),
    ):
        with r.images(113)[key].open("r+b") as file:
            file.seek(offset)
            file.write(data)
    await r.do(113, "status/start")
    await r.do(113, "status/stop")
    assert tpm_secret.secret_at(r.images(113)["tpmstate0"], ROOT.parent) == tpm_secret.SECRET
    r.manifest["firmware"].append({"vmid": 113, "variables": r.state(113)["efidisk0"]})


@since(0, 3)
async def interrupted_import(r: Recording) -> None:
    from sample_vmware import MIB, descriptor, vmx_text

    transfer = find(
        "Transfer", *(f"{each}.vmware.transfer" for each in ("vm", "guests.vm", "storage.imports"))
    )
    r.patch.setattr(sys.modules[transfer.__module__], "FIRST_PART_BYTES", MIB)
    run = transfer.run
    hangs = asyncio.Event()

    async def hang_after_first_part(own: Any, *arguments: Any) -> None:
        async def keep(done: int) -> None:
            await own.keep(done)
            hangs.set()
            await asyncio.Future()

        await run(dataclasses.replace(own, keep=keep), *arguments)

    r.patch.setattr(transfer, "run", hang_after_first_part)
    folder = ROOT / "shared/vmware/import/web"
    folder.mkdir(parents=True)
    (folder / "web.vmx").write_text(vmx_text())
    (folder / "disk.vmdk").write_text(descriptor(f'RW {8 * 2048} VMFS "disk-flat.vmdk"'))
    (folder / "disk-flat.vmdk").write_bytes(data := b"".join(bytes([n]) * MIB for n in range(1, 9)))
    assert all(path.stat().st_ctime_ns == path.stat().st_mtime_ns for path in folder.iterdir())
    storage = {"storage": "vmware", "type": "dir", "path": str(ROOT / "shared/vmware"), "content": "import"}
    await r.call("POST", "/storage", storage | {"shared": 1})
    request = {"manifest": "vmware:import/web/web.vmx", "storage": "local"}
    upid = await r.call("POST", "/kvorum/nodes/n2/qemu/114/import", request)
    await until(hangs.is_set)
    await r.call("DELETE", f"/nodes/n2/tasks/{upid}")
    assert not (await r.cluster.wait(upid)).succeeded
    (row,) = await r.call("GET", "/kvorum/nodes/n2/imports")
    noted = {"vmid": 114, "request": request, "done": row["done"], "disks": {"scsi0": archive.checksum(data)}}
    r.manifest["imports"].append(noted)


@since(0, 4)
async def cached_image(r: Recording) -> None:
    import publishers

    async with publishers.serving(SimpleNamespace(sign=lambda data: b"", public="")) as server:
        server.publish(publishers.qcow2_of(NOTES.encode(), ROOT.parent))
        (entry,) = re.findall(r"(?m)^image: haos\n(?:\t.*\n)+", server.catalogue)
        await r.cluster.store.write("vm-images.cfg", re.sub(r"\tset .*\n", "", entry))
        request = {"image": "haos", "storage": "local", "disk-size": "16M", "start": 0}
        await r.run("POST", "/kvorum/nodes/n2/launch", request | {"vmid": 115})
    r.manifest["launches"].append({"request": request, "disks": r.state(115)})


@since(0, 4)
async def answers_of_the_setup(r: Recording) -> None:
    """The administrator keeps this file. The setup only reads it."""
    from kvorum.node.setup import answers

    text = 'name = "n4"\naddress = "192.0.2.4/24"\nbridge = "eno1"\nroot-password = "correct horse"\n'
    text += f'[cluster]\ntoken = "{r.manifest["join token"]}"\n'
    text += '[storage]\ndisks = ["A1", "B2"]\ntype = "zfs"\nraid = "mirror"\nname = "tank"\nerase = true\n'
    text += '[notifications]\nservice = "ntfy"\ntopic = "servers"\n'
    r.manifest["answers"].append({"text": text, "read": msgspec.to_builtins(answers.parse(text.encode()))})


@since(0, 2)
async def realms_and_notifications(r: Recording) -> None:
    realm = {"realm": "dir", "type": "ldap", "server1": "ldap.example.com", "base_dn": "dc=example,dc=com"}
    realm |= {"user_attr": "uid", "bind_dn": "cn=reader,dc=example,dc=com", "password": PASSWORD}
    await r.setting("POST", "/access/domains", realm, "/access/domains/dir")
    path = "/cluster/notifications"
    hook = {"name": "hook", "url": "https://chat.example.com/hook", "method": "post", "disable": 1}
    await r.setting("POST", f"{path}/endpoints/webhook", hook)
    await r.setting("POST", f"{path}/endpoints/sendmail", {"name": "admins", "mailto": "admins@example.com"})
    await r.setting("POST", f"{path}/matchers", {"name": "all", "target": "admins", "comment": NOTES})


@since(0, 6)
async def night_of_sleep(r: Recording) -> None:
    from sleeping_nodes import Home

    home = Home(r.cluster)
    await r.call("POST", "/kvorum/nodes/n3/sleep", {"wake": "03:00", "test": 0})
    await home.obey("n3")
    # At the power cut, n3 must have guests, and the others must have quorum. So the test puts this back.
    record = r.cluster.store.read("absences/n3").text
    r.manifest["sleepers"].append({"node": "n3", "record": record, "mac": home.armed.wakeonlan})
    await home.wake("n3")
    await r.note("/kvorum/nodes/n3/sleep", {"wake": "03:00"})


@since(0, 1)
async def log_and_statistics(r: Recording) -> None:
    """A daemon saves these when it ends. Its successor runs all replication jobs, so they come later."""
    async with asyncio.timeout(400):
        path, hour = "/nodes/n1/rrddata", {"timeframe": "hour", "cf": "AVERAGE"}
        while not (rows := [row for row in await r.call("GET", path, hour) if "memtotal" in row]):
            await asyncio.sleep(2)
    r.manifest["statistics"] = {"time": rows[0]["time"], "memtotal": rows[0]["memtotal"]}
    log = await r.call("GET", "/cluster/log", {"max": 500}) if RELEASE >= (0, 2) else []  # 0.1 saves none
    r.manifest["log"] = [[row["time"], row["msg"]] for row in log if row["node"] == "n1"][:10]
    for node in r.cluster.nodes.values():
        await node.restart_daemon()


@since(0, 2)
async def replicas_with_restore_points(r: Recording) -> None:
    await r.create(103, "n1", scsi0=QCOW2, scsi1=RAW)
    await r.add_job(103, "n3", points=9)
    for _ in range(3):
        r.copy(103, "n3", "restore point", await r.write(103))
        await asyncio.sleep(1)
        await r.replicate(103)
    await r.write(103)
    await r.note("/cluster/replication", {"id": "103-0", "target": "n3", "points": 9})
    r.manifest["jobs"].append("103-0")


@since(0, 2)
async def backups(r: Recording) -> None:
    from restic_repository import PASSWORD, create_repository

    await r.back_up(103, "local", compress="zstd", protected=1, **{"notes-template": "of {{vmid}}"})
    await r.note("/nodes/n1/storage/local/content", {"notes": "of 103", "protected": 1})
    await r.write(103)
    await r.back_up(103, "shared", compress="0")
    create_repository(ROOT / "restic")
    storage = {
        "storage": "restic",
        "type": "restic",
        "repository": str(ROOT / "restic"),
        "password": PASSWORD,
    }
    await r.call("POST", "/storage", storage | {"shared": 1})
    for _ in range(2):
        await r.write(103)
        await r.back_up(103, "restic")
    job = {"id": "night", "vmid": 103, "schedule": NEVER, "storage": "shared", "comment": NOTES}
    await r.setting("POST", "/cluster/backup", job)
    # The nodes have no sendmail, so the backups' notifications wait.
    r.manifest["mails"].append("vzdump backup status")


@since(0, 3)
async def backups_on_a_server(r: Recording) -> None:
    import backup_server

    r.server = server = backup_server.BackupServer(ROOT / "pbs")
    key = {}
    if RELEASE >= (0, 4):
        server.secret = bytes(range(32))
        key = {"encryption-key": backup_server.key_file(server.secret)}
    await r.call("POST", "/storage", server.settings() | key)
    r.manifest["pbs"] = {"port": server.port, "fingerprint": server.fingerprint}
    for _ in range(2):
        await r.write(103)
        await r.back_up(103, "pbs")


@since(0, 5)
async def second_copies_and_settings(r: Recording) -> None:
    await r.write(103)
    backup = await r.back_up(103, "local", **{"second-node": "n2"})
    r.manifest["backups"].append(backup | {"node": "n2"})
    await r.run("POST", "/nodes/n1/vzdump", {"settings": 1, "storage": "shared"})
    r.manifest["keyfile"] = await r.call("POST", "/kvorum/cluster/settings/key")


@since(0, 6)
async def repositories_on_two_nodes(r: Recording) -> None:
    from backed_up_guests import STORAGE, add_repositories

    await add_repositories(r.cluster)
    await r.write(103)
    places = {"second-node": "n2", "offsite-storage": "restic"}
    backup = await r.back_up(103, STORAGE, protected=1, **places)
    offsite = backup["volid"].replace(STORAGE, "restic")
    r.manifest["backups"] += [backup | {"node": "n2"}, backup | {"volid": offsite}]
    await r.note(f"/nodes/n2/storage/{STORAGE}/content", {"volid": backup["volid"], "protected": 1})


@since(0, 2)
async def restore_tests_and_pins(r: Recording) -> None:
    """The newest backup on each of n1's storages is tested. The guest has no system that could boot."""
    from kvorum.backup.restore_test import boot

    r.patch.setattr(boot, "SETTLE_S", 0.1)
    r.patch.setattr(boot, "LEAST_READ_BYTES", 0)
    on_n1 = [each["volid"] for each in r.manifest["backups"] if each["node"] == "n1"]
    for storage, volid in {volid.partition(":")[0]: volid for volid in on_n1}.items():
        if storage != "shared":
            await r.run("POST", "/kvorum/nodes/n1/restore-test", {"volume": volid, "storage": "local"})
        for row in await r.call("GET", f"/nodes/n1/storage/{storage}/content", {"content": "backup"}):
            if row.get("protected"):
                r.manifest["pins"].append(row["volid"])
            if row["volid"] == volid and "verification" in row:
                r.manifest["tested"].append({"volid": volid, "result": row["verification"]})
    assert r.manifest["pins"] and r.manifest["tested"]


@since(0, 3)
async def mappings_and_metrics(r: Recording) -> None:
    await r.setting("POST", "/cluster/mapping/usb", {"id": "stick", "map": "node=n1,id=1234:5678"})
    server = {"type": "influxdb", "server": "metrics.example.com", "port": 8089, "disable": 1}
    await r.setting("POST", "/cluster/metrics/server/flux", server)


@since(0, 4)
async def firewall_and_acme(r: Recording) -> None:
    providers = module("node.acme.providers", "acme.providers")
    rule = {"type": "in", "action": "ACCEPT", "proto": "tcp", "dport": "8443", "enable": 1, "comment": NOTES}
    for path in ("/cluster", "/nodes/n1", r.guest(100)):
        await r.setting("POST", f"{path}/firewall/rules", rule)
    await r.setting("POST", "/cluster/firewall/aliases", {"name": "office", "cidr": "192.0.2.0/24"})
    await r.setting("POST", "/cluster/firewall/ipset", {"name": "friends", "comment": NOTES})
    await r.setting("POST", "/cluster/firewall/ipset/friends", {"cidr": "198.51.100.0/24"})
    await r.setting("PUT", f"{r.guest(100)}/firewall/options", {"enable": 1, "policy_in": "REJECT"})
    r.patch.setattr(providers, "FOLDER", Path(SERVERS["acme.sh"]))
    plugin = {"id": "dns", "type": "dns", "api": "cf", "data": "Q0ZfVG9rZW49dGVzdAo=", "validation-delay": 7}
    await r.setting("POST", "/cluster/acme/plugins", plugin, "/cluster/acme/plugins/dns")
    await r.run("POST", "/cluster/acme/account", SERVERS["acme"] | {"name": "default"})
    await r.note("/cluster/acme/account/default", {"directory": SERVERS["acme"]["directory"]})


def _write_files(r: Recording, vmid: int, text: str) -> dict[str, str]:
    """Write /mark on each volume of a running container. Returns the texts."""
    import plain_containers

    marks = {}
    for key, mounted in plain_containers.mounted(r.cluster, r.node_of(vmid), vmid).items():
        marks[key] = f"{text} on {key}"
        (mounted.path / "mark").write_text(marks[key])
    os.sync()
    return marks


@since(0, 4)
async def container(r: Recording) -> None:
    import plain_containers

    for name, method in vars(plain_containers.PlainRunner).items():
        if callable(method):
            r.patch.setattr(plain_containers.ContainerRunner, name, method)
    text = r.cluster.store.read("storage.cfg").text
    await r.cluster.store.write("storage.cfg", text.replace("content images", "content rootdir,images"))
    await r.call("PUT", "/storage/local", {"format": "qcow2"})  # for snapshots
    await plain_containers.create(r.cluster, 200, mp0="local:0.03125,mp=/data,backup=1")
    await r.do(200, "status/start")
    noted = {"vmid": 200, "snapshot": _write_files(r, 200, "snapshot")}
    await r.do(200, "snapshot", snapname="first")
    noted["replica"] = _write_files(r, 200, "replica")
    await r.add_job(200, "n2", points=9)
    for storage in ("local", "restic", "pbs"):
        await r.back_up(200, storage, _write_files(r, 200, storage))
    noted["present"] = _write_files(r, 200, "present")
    await r.do(200, "status/stop")
    r.manifest["containers"].append(noted)
    await r.call("PUT", "/storage/local", {"format": "raw"})


@since(0, 5)
async def previous_image(r: Recording) -> None:
    import plain_containers

    await plain_containers.create(r.cluster, 201, ostemplate=plain_containers.image(r.cluster, 1), start=1)
    noted = {"vmid": 201, "previous": _write_files(r, 201, "previous")}
    update = {"ostemplate": plain_containers.image(r.cluster, 2)}
    await r.run("POST", f"/kvorum{r.guest(201)}/update-image", update)
    noted["present"] = _write_files(r, 201, "present")
    await r.do(201, "status/stop")
    r.manifest["images"].append(noted)


@since(0, 5)
async def private_network(r: Recording) -> None:
    await r.setting("POST", "/kvorum/cluster/networks", {"name": "lab", "comment": NOTES})
    await r.run("POST", "/nodes/n2/qemu", {"vmid": 110, "net0": "virtio,bridge=lab"})
    forward = {"vmid": 110, "port": 8080, "to-port": 80}
    await r.setting("POST", "/kvorum/cluster/forwards", forward)


@since(0, 6)
async def thinned_replica_and_undo(r: Recording) -> None:
    from way_back import entries, go_back

    await r.create(107, "n1", scsi0=QCOW2)
    rule = {"prune-points": "keep-last=6,keep-daily=2"}
    await r.add_job(107, "n2", **rule)
    await r.note("/cluster/replication", {"id": "107-0", **rule})
    await r.snapshot(107, "earlier")
    job = {"id": "hourly", "vmid": 107, "schedule": NEVER, "prune-snapshots": "keep-last=2"}
    await r.setting("POST", "/kvorum/snapshot-jobs", job)
    for action in ("job", "undo"):
        before, disks = await r.call("GET", f"{r.guest(107)}/snapshot"), await r.write(107)
        if action == "job":
            await r.run("POST", "/kvorum/nodes/n1/snapshot-jobs/hourly/run")
        else:
            await r.do(107, "status/stop")
            (earlier,) = await entries(r.cluster, 107, snapshot="earlier")
            await go_back(r.cluster, earlier["id"], 107)
        after = await r.call("GET", f"{r.guest(107)}/snapshot")
        (name,) = {row["name"] for row in after} - {row["name"] for row in before}
        r.manifest["snapshots"].append({"vmid": 107, "name": name, "disks": disks, "memory": ""})
    await r.do(107, "status/start")
    for number in range(7):
        disks = await r.write(107)
        await asyncio.sleep(1)
        await r.replicate(107)
        if number >= 5:
            r.copy(107, "n2", "restore point", disks)
    await r.write(107)
    r.manifest["jobs"].append("107-0")


@since(0, 2)
async def finished_failovers(r: Recording) -> None:
    """HA recovers VM 105. VM 109 is started by hand from the older of its two replicas."""
    await r.create(105, "n3", scsi0=QCOW2)
    await r.add_job(105, "n2")
    await r.manage(105)
    r.copy(105, "n3", "last state", await r.write(105))
    if RELEASE >= (0, 3):
        await r.create(109, "n3", scsi0=QCOW2)
        await r.add_job(109, "n1")
        r.copy(109, "n2", "kept replica", await r.write(109))
        await asyncio.sleep(1)
        await r.add_job(109, "n2", 1)
        r.copy(109, "n3", "last state", await r.write(109))
    await r.cluster["n3"].kill()
    await until(lambda: r.node_of(105) == "n2")
    await r.until_started(105)
    if RELEASE >= (0, 4):
        (row,) = (row for row in await r.call("GET", "/kvorum/copies/109") if row["node"] == "n1")
        await r.run("POST", "/kvorum/nodes/n1/copies/109/recover", {"copy": row["copy"], "source-is-off": 1})
    elif RELEASE >= (0, 3):
        await r.run("POST", "/kvorum/nodes/n1/replicas/109-0/take-over", {"source-is-off": 1})
    await r.cluster["n3"].boot()
    await r.write(105)
    await r.replicate(105)
    await r.write(105)  # which the replica lacks when the power fails
    r.manifest["jobs"].append("105-0")
    if RELEASE >= (0, 3):  # which disables the job to a newer replica
        r.manifest["jobs"] += ["109-0", "109-1"] if RELEASE >= (0, 4) else ["109-0"]
    rule = {"rule": "home", "type": "node-affinity", "resources": "vm:105", "nodes": "n2"}
    await r.setting("POST", "/cluster/ha/rules", rule)


@since(0, 2)
async def guests_of_the_failing_node(r: Recording) -> None:
    """VM 104 has changes that its replica lacks. VM 108 has a synchronous job."""
    await r.create(104, "n3", scsi0=QCOW2, scsi1=QCOW2 if RELEASE >= (0, 3) else RAW)
    if RELEASE >= (0, 3):  # the replica has the snapshots
        await r.snapshot(104, "replicated")
    r.manifest["failovers"].append({"vmid": 104, "target": "n2", "disks": await r.write(104)})
    await r.add_job(104, "n2")
    await r.manage(104)
    r.copy(104, "n3", "last state", await r.write(104))
    r.manifest["jobs"].append("104-0")
    if RELEASE >= (0, 4):
        await r.create(108, "n3", scsi0=QCOW2)
        await r.do(108, "status/stop")
        await r.add_job(108, "n2", mode="sync")
        await r.manage(108)
        await until(lambda: re.search(r'"session": ?"\w', r.cluster.store.read("copies/108").text))
        r.manifest["failovers"].append({"vmid": 108, "target": "n2", "disks": await r.write(108)})
        r.manifest["jobs"].append("108-0")


@since(0, 2)
async def outage(r: Recording) -> None:
    """n3 fails. While HA is held back, VM 103 ends in order with changes that its replica on n3 lacks."""
    await r.write(103)
    TRANSACTIONS.holds_failovers = True
    await r.cluster["n3"].kill()
    if RELEASE >= (0, 5):
        backup = await r.back_up(103, "local", **{"second-node": "n3"})
        r.manifest["backups"].append(backup | {"node": "n3"})  # a pending copy
    await r.do(103, "status/stop")


@since(0, 1)
async def votes_and_second_link(r: Recording) -> None:
    """The methods for these need Corosync, so this makes their change of corosync.conf."""
    Configuration = module("store.corosync.configuration", "corosync.configuration").Configuration
    before = Configuration.read(r.cluster.store.read("corosync.conf").text)
    addresses = {node.name: f"{node.addresses[0]}0" for node in before.nodes}
    after = before.with_votes("n1", 2).with_link(1, addresses, {"knet_link_priority": "20"})
    await r.cluster.store.write("corosync.conf", after.text)
    await r.note("/cluster/config/nodes", {"name": "n1", "quorum_votes": 2})


@since(0, 3)
async def paused_update(r: Recording) -> None:
    """Only VM 116 has yet to return to n2. The record is made directly, because the nodes have no apt."""
    control, stored, forms = (
        module(f"workflows.rolling_update.{name}", f"rolling.{name}")
        for name in ("control", "stored", "record")
    )
    Move, Options, Phase, Record, Turn = forms.Move, forms.Options, forms.Phase, forms.Record, forms.Turn
    await r.run("POST", "/nodes/n1/qemu", {"vmid": 116, "memory": 32, "vga": "none", "kvm": 0})
    last = Turn("n2", Phase.RETURN, planned=(Move(116, "n1"),), moved=(Move(116, "n1"),))
    turns = (Turn("n1", Phase.DONE), Turn("n3", Phase.DONE), last)
    record = Record(int(time.time()), "root@pam", Options(), turns, ("n1", "n2", "n3"))
    await stored.change(r.cluster.store, lambda _: control.pause(record, "root@pam", time.time()))
    await r.note("/kvorum/cluster/update", {"state": "paused"})
    r.manifest["updates"].append({"vmid": 116, "home": "n2"})


@since(0, 1)
async def operations_under_way(r: Recording) -> None:
    """VM 111 moves a disk, and VM 112 migrates with its disk, too slowly to finish."""
    for vmid, action, request in (
        (111, "move_disk", {"disk": "scsi0", "storage": "shared"}),
        (112, "migrate", {"target": "n2", "online": 1, "with-local-disks": 1}),
    ):
        await r.create(vmid, "n1", scsi0=QCOW2.replace("0.00390625", "0.03125"))
        await r.io(vmid, "scsi0", "write -P 255 4M 28M")
        await r.call("POST", f"{r.guest(vmid)}/{action}", request | {"bwlimit": 16})
        await until(lambda: len([*ROOT.glob(f"**/images/{vmid}/vm-*")]) > 1)  # noqa: B023
        r.manifest["interrupted"].append(vmid)
    await asyncio.sleep(2)


@since(0, 1)
async def power_cut(r: Recording) -> None:
    """The power fails when HA has moved n3's guests to their replicas' node, which has yet to act."""
    for name in ("n1", "n2"):
        for row in await r.call("GET", f"/nodes/{name}/tasks", {"limit": 500}):
            if "endtime" in row:
                lines = await r.call("GET", f"/nodes/{name}/tasks/{row['upid']}/log", {"limit": 500})
                noted = {"upid": row["upid"], "status": row["status"], "log": [line["t"] for line in lines]}
                r.manifest["tasks"].append(noted)
    packed: list[tarfile.TarFile] = []

    def cut() -> None:
        if not packed and all(r.node_of(each["vmid"]) == "n2" for each in r.manifest["failovers"]):
            packed.append(pack_nodes(r))

    TRANSACTIONS.after = cut
    TRANSACTIONS.holds_failovers = False
    cut()
    await until(lambda: packed)
    await finish(r, packed[0])


class Transactions:
    """Notes the transactions of the cluster's store, which is in memory."""

    def __init__(self) -> None:
        self.done: list[tuple[Any, str]] = []
        self.is_cut = False
        self.holds_failovers = False
        self.after: Callable[[], None] = lambda: None
        transact = guests_world.MemoryStore.transact

        async def noted(store: Any, operations: Any, *more: Any, **options: Any) -> int:
            if any(isinstance(each, Rename) and "nodes/n3/" in repr(each) for each in operations):
                await until(lambda: not self.holds_failovers)
            if self.is_cut:
                await asyncio.Future()
            version = await transact(store, operations, *more, **options)
            self.done.append((operations, options.get("who", "")))
            self.after()
            return version

        guests_world.MemoryStore.transact = noted


TRANSACTIONS = Transactions()


def pack_nodes(r: Recording) -> tarfile.TarFile:
    """Pack the nodes' files. It blocks, so that no daemon goes on meanwhile."""
    TRANSACTIONS.is_cut = True
    r.manifest["time"] = time.time()
    r.manifest["network"] = r.cluster.store.membership.members[0].address.rpartition(".")[0]
    vmids = {*map(int, r.cluster.store.guests())} - {each["vmid"] for each in r.manifest["failovers"]}
    r.manifest["disks"] = [{"vmid": vmid, "disks": r.state(vmid)} for vmid in sorted(vmids)]
    if r.server is not None:
        (ROOT / "pbs/snapshots.json").write_bytes(msgspec.json.encode([*r.server.snapshots.items()]))
    tar = tarfile.open(ROOT.parent / "cluster.tar", "w")  # noqa: SIM115
    for name in ("n1", "n2", "n3", "shared", "restic", "pbs"):
        if (ROOT / name).exists():
            archive.add(tar, name)
    return tar


def _is_made(operation: Any, tree: Any) -> bool:
    return isinstance(operation, MakeDirectory) and tree.is_directory(operation.path)


async def finish(r: Recording, tar: tarfile.TarFile) -> None:
    """Repeat all transactions on the release's real store, and pack its files while it runs."""
    paths = Paths.under(ROOT / "store")
    paths.run.mkdir(parents=True)
    async with running_store(paths, node="n1", fuse=False, corosync=False) as driver:
        async with StoreClient(paths.store_socket) as store:
            await until(lambda: driver.tree.is_directory("priv/lock"))
            for operations, who in TRANSACTIONS.done:
                # The real store has made the first node's folders itself.
                new = [each for each in operations if not _is_made(each, driver.tree)]
                if new:
                    await store.transact(new, who=who)
            history = await store.history("user.cfg")
            before = [(await store.revision("user.cfg", each.number)).before for each in history]
            r.manifest["history"] = [
                [each.number, each.who, archive.checksum(data)]
                for each, data in zip(history, before, strict=True)
            ]
            await asyncio.sleep(1)
            await store.write("notes.txt", NOTES)  # only the journal has this
            shutil.rmtree(paths.run)
            archive.add(tar, "store")
        files = {file.path: file.data for file in driver.tree.files()}
        assert files == {file.path: file.data for file in r.cluster.store._tree.files()} | {
            "notes.txt": NOTES.encode()
        }
        r.manifest["files"] = {path: archive.checksum(data) for path, data in files.items()}
        (ROOT / archive.MANIFEST).write_text(json.dumps(r.manifest, indent=1))
        archive.add(tar, archive.MANIFEST)
        tar.close()
        os._exit(0)  # the namespace's end kills the guests


async def main() -> None:
    if RELEASE < (0, 3):
        from early_nodes import running_cluster
    else:
        from three_nodes import running_cluster
    if RELEASE < (0, 4):
        os.environ["PATH"] = SERVERS["path with QEMU"]
    else:
        importlib.import_module("node_qemu").use(pytest.MonkeyPatch(), ROOT.parent / "release")
    async with running_cluster(ROOT) as cluster:
        recording = Recording(cluster)
        try:
            for step in STEPS:
                print(step.__name__, flush=True)
                await step(recording)
        except Exception:
            traceback.print_exc()
            os._exit(1)


if __name__ == "__main__":
    logging.basicConfig(level=logging.WARNING)
    asyncio.run(main())
