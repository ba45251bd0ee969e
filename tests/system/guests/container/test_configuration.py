"""Tests the methods that create, change and destroy containers. Nothing mounts their volumes."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from generators.declarations import all_methods
from guests_world import Lines
from tenants import Rights, Tenants

from kvorum.api.access import read_users
from kvorum.api.access.rights.privileges import PRIVILEGES
from kvorum.api.declaration import Context, Identity, Work
from kvorum.api.declaration.decode import Decoder
from kvorum.cli.output import guests as output
from kvorum.core.errors import Conflict, KvorumError, ParameterError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.guests.container import inside
from kvorum.guests.container.from_template import FromTemplate
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.model.config.pending import Pending
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.container_config import ContainerConfig, environment
from kvorum.guests.model.gate import Kind, Operation
from kvorum.guests.operations.container.creation import Creation, Plan
from kvorum.storage.errors import NoSpace, StorageError

CT, SIZE, TEMPLATE = 500, 0.02, "local:vztmpl/debian-13-standard_13.1-2_amd64.tar.zst"
CREATE, ONE = "POST /nodes/{node}/lxc", "/nodes/{node}/lxc/{vmid}"
FILE = f"nodes/n1/lxc/{CT}.conf"
METHODS = {f"{method.verb} {method.path}": method for method in all_methods()}


class World(Tenants):
    """One node. ``unpack`` and ``personalise`` stand in for the work on a container's files."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.unpack, self.personalise = AsyncMock(), AsyncMock(return_value=inside.Found("debian", "amd64"))
        self.mounted: list[str] = []
        self.rights: set[tuple[str, str]] | None = None

    def context(self) -> Context:
        user = "root@pam" if self.rights is None else "a@pve"
        rights = Rights(self.rights or set())
        if self.rights is None:
            rights.allowed = lambda *arguments: True  # type: ignore[method-assign]
        return Context(self.node.store, self.node.services, Identity(user), rights)

    async def ask(self, name: str, **parameters: object) -> Any:
        """Call a method with the texts that a client sends, and run its task."""
        method = METHODS[name]
        values = [(key.replace("_", "-"), str(value)) for key, value in parameters.items()]
        path = {"node": "n1", "vmid": str(parameters.get("vmid", CT))}
        decoded = Decoder(method.parameters).decode(path, [pair for pair in values if pair[0] != "vmid"])
        answer = await method.handler(context := self.context(), decoded)
        self.warnings = context.warnings
        if isinstance(answer, Work):
            await answer.run(Lines())
            return answer.type
        return answer

    async def create(self, **parameters: object) -> Any:
        return await self.ask(CREATE, **{"ostemplate": TEMPLATE, "rootfs": f"local:{SIZE}", **parameters})

    async def set(self, **parameters: object) -> None:
        await self.ask(f"PUT {ONE}/config", **parameters)

    @property
    def config(self) -> ContainerConfig:
        return self.node.manager.registry.container_config(CT)

    @property
    def volumes(self) -> list[str]:
        return sorted(path.stem for path in self.root.glob(f"vz/images/{CT}/*-disk-?.*"))

    @property
    def has_nothing(self) -> bool:
        return not (self.volumes or self.store.read(FILE) or self.store.read(f"identities/{CT}"))


@pytest.fixture
async def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    world = World(tmp_path)
    await world.setup()
    await world.store.write(
        "storage.cfg",
        f"dir: local\n\tpath {tmp_path}/vz\n\tcontent images,rootdir,vztmpl\n\n"
        f"dir: vms\n\tpath {tmp_path}/vms\n\tcontent images\n",
    )
    (tmp_path / "vz/template/cache").mkdir(parents=True)
    (tmp_path / "vz/template/cache" / TEMPLATE.partition("/")[2]).write_bytes(b"x")

    @contextlib.asynccontextmanager
    async def tree(self: object, config: ContainerConfig, log_line: object) -> AsyncIterator[object]:
        world.mounted = list(config.mounts)
        volumes = {
            key: SimpleNamespace(path=tmp_path / key, target=mount.path, shifted=False)
            for key, mount in config.mounts.items()
        }
        yield SimpleNamespace(volumes=volumes)

    monkeypatch.setattr(ContainerVolumes, "tree", tree)
    monkeypatch.setattr(inside, "unpack", world.unpack)
    monkeypatch.setattr(inside, "personalise", world.personalise)
    return world


def run(world: World, monkeypatch: pytest.MonkeyPatch) -> AsyncMock:
    """Let the container count as running. Returns the runner's ``change``, which knows memory and cards."""
    change = AsyncMock(side_effect=lambda vmid, key, value, log_line: key.startswith(("memory", "net")))
    guest, manager = SimpleNamespace(config=world.config, hang="", is_incoming=False), world.node.manager
    volumes = world.node.services.get(ContainerVolumes)
    monkeypatch.setitem(manager._running, CT, guest)
    monkeypatch.setattr(manager, "runner", lambda type: SimpleNamespace(change=change, volumes=volumes))
    return change


async def test_the_calls_of_community_scripts(world: World) -> None:
    task = await world.create(
        features="nesting=1,keyctl=1", hostname="docker", tags="community-script;docker", onboot=1, cores=2,
        net0="name=eth0,bridge=vmbr0,ip=dhcp,ip6=auto", memory=2048, unprivileged=1, timezone="host",
        password="secret", protection=0,
    )  # fmt: skip
    assert task == "vzcreate" and world.personalise.call_args.kwargs["password"] == "secret"
    text = world.config.document.render()
    assert re.fullmatch(
        r"arch: amd64\ncores: 2\nfeatures: nesting=1,keyctl=1\nhostname: docker\nmemory: 2048\n"
        r"net0: name=eth0,bridge=vmbr0,hwaddr=BC:24:11(:..){3},ip=dhcp,ip6=auto,type=veth\nonboot: 1\n"
        r"ostype: debian\nprotection: 0\nrootfs: local:500/vm-500-disk-0\.\w+,size=\w+\nswap: 512\n"
        r"tags: community-script;docker\ntimezone: host\nunprivileged: 1\n",
        text,
    )
    added = "lxc.cgroup2.devices.allow: c 10:200 rwm\ndev0: /dev/dri/card0,gid=44\nlxc.cap.drop:\n"
    await world.store.write(FILE, text + added)
    await world.set(description="<div>\n# Docker\n</div>", cores=1)
    answer = await world.ask(f"GET {ONE}/config")
    assert answer["lxc"] == [["lxc.cgroup2.devices.allow", "c 10:200 rwm"], ["lxc.cap.drop", ""]]
    assert (answer["cores"], answer["description"]) == (1, "<div>\n# Docker\n</div>\n")
    assert world.config.document.render().endswith(added) and "kvorum-trouble" not in answer


async def test_the_calls_of_terraform_and_ansible(world: World) -> None:
    await world.store.write("user.cfg", "pool:web::::\n")
    await world.create(
        rootfs=f"acl=0,quota=0,replicate=0,volume=local:{SIZE}", pool="web", cmode="tty", console=1, tty=2,
        mp0=f"acl=0,backup=1,mp=/data,quota=0,ro=0,replicate=1,shared=0,volume=local:{SIZE},size=1G",
        net0="name=veth0,bridge=vmbr0,firewall=0,ip=192.0.2.5/24,gw=192.0.2.1", cpuunits=1024, arch="i386",
        ostype="unmanaged", template=0, start=0, env="A=1\0B=2", description="",
    )  # fmt: skip
    answer = await world.ask(f"GET {ONE}/config")
    assert (answer["arch"], answer["env"], answer["hostname"]) == ("i386", "A=1\0B=2", "CT500")
    assert CT in read_users(world.store).pools["web"].vms and world.volumes == [
        "vm-500-disk-0",
        "vm-500-disk-1",
    ]
    await world.set(
        **{key: answer[key] for key in ("rootfs", "mp0", "net0", "env", "unprivileged", "digest")}
    )
    assert await world.ask(f"GET {ONE}/config") == answer
    with pytest.raises(GuestError, match="CT 500 already exists on node 'n1'"):
        await world.create()
    with pytest.raises(GuestError, match="unable to create CT 100 - VM 100 already exists"):
        await world.create(vmid=100)
    with pytest.raises(GuestError, match=r"'nodes/n1/lxc/501\.conf' does not exist"):
        await world.ask(f"GET {ONE}/config", vmid=501)
    await world.create(vmid=501, rootfs=SIZE, storage="local", force=1, mp0="/tank,mp=/tank")
    await world.ask(f"POST {ONE}/template", vmid=501)
    settings = world.settings(501)
    assert (settings["template"], settings["mp0"]) == ("1", "/tank,mp=/tank") and "lock" not in settings
    assert settings["rootfs"].startswith("local:501/base-501-disk-0") and world.mounted == ["rootfs"]
    assert await world.ask(f"DELETE {ONE}", purge=1, force=1) == "vzdestroy" and world.has_nothing


@pytest.mark.parametrize(
    ("parameters", "message"),
    [
        ({"ostemplate": "local:vztmpl/missing.tar.xz"}, "missing.tar.xz"),
        ({"ostemplate": "local:100/vm-100-disk-0.raw"}, "is not a template"),
        ({"ostemplate": "/no/such/file"}, "can't read"),
        ({"ostemplate": "debian"}, "ostemplate"),
        ({"rootfs": "vms:1"}, "rootdir"),
        ({"rootfs": "local:0"}, "rootfs"),
        ({"rootfs": "local:100/vm-100-disk-0.raw"}, "needs a new root volume"),
        ({"mp0": "local:9/vm-9-gone.raw,mp=/a"}, "mp0"),
        ({"net0": "name=eth0", "net1": "name=eth0"}, "has the name 'eth0' too"),
        ({"ssh_public_keys": "no key"}, "ssh-public-keys"),
        ({"pool": "none"}, "pool 'none' does not exist"),
        ({"unused0": "local:100/vm-100-disk-0.raw"}, "is set by the node"),
    ],
)
async def test_a_wrong_request_creates_nothing(
    world: World, parameters: dict[str, str], message: str
) -> None:
    with pytest.raises(KvorumError) as raised:
        await world.create(**parameters)
    assert message in f"{raised.value} {getattr(raised.value, 'errors', '')}" and world.has_nothing


@pytest.mark.parametrize("error", [GuestError("damaged"), NoSpace("full"), asyncio.CancelledError()])
async def test_a_failed_or_cancelled_creation_leaves_nothing(world: World, error: BaseException) -> None:
    world.unpack.side_effect = error
    with pytest.raises(type(error)):
        await world.create(mp0=f"local:{SIZE},mp=/a")
    assert world.mounted == ["rootfs", "mp0"] and world.has_nothing


async def test_the_next_daemon_removes_what_a_crash_has_left(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(world.node.unfinished, "_clean_up", AsyncMock())
    world.unpack.side_effect = GuestError("the daemon dies")
    with pytest.raises(GuestError):
        await world.create()
    assert world.config.lock == "create" and world.volumes
    world.node.rebuild()
    await world.node.unfinished.recover_interrupted(log := Lines())
    assert world.has_nothing and "CT 500: create: removed" in log.text


async def test_a_new_volume_never_gets_a_name_that_a_vm_is_waiting_for(world: World) -> None:
    await world.store.write("nodes/n1/qemu-server/101.conf", "scsi0: local:500/vm-500-disk-0.raw\n")
    with pytest.raises(StorageError, match="VM 101 names the missing volume"):
        await world.create()


async def test_a_vm_that_begins_to_wait_after_the_request_is_noticed_too(world: World) -> None:
    method = METHODS[CREATE]
    values = [("ostemplate", TEMPLATE), ("rootfs", f"local:{SIZE}")]
    decoded = Decoder(method.parameters).decode({"node": "n1", "vmid": str(CT)}, values)
    work = await method.handler(world.context(), decoded)
    await world.store.write("nodes/n1/qemu-server/101.conf", "scsi0: local:500/vm-500-disk-0.raw\n")
    with pytest.raises(StorageError, match="VM 101 names the missing volume"):
        await work.run(Lines())
    assert world.has_nothing
    with pytest.raises(StorageError, match="VM 101 names the missing volume"):
        await method.handler(world.context(), decoded)  # the next request starts no task


async def test_a_tenant_creates_a_container_and_reaches_nothing_of_the_node(world: World) -> None:
    world.rights = {(f"/vms/{CT}", "VM.Allocate"), ("/storage/local", "Datastore.AllocateSpace")}
    for parameters in ({"mp0": "/,mp=/a"}, {"unprivileged": 0}, {"ostemplate": "/a.tar"}, {"vmid": 501}):
        with pytest.raises(PermissionDenied):
            await world.create(**parameters)
    await world.create(features="nesting=1")
    world.rights |= {(f"/vms/{CT}", "VM.Config.Options")}
    with pytest.raises(PermissionDenied, match="only root can set or remove 'dev0'"):
        await world.set(dev0="/dev/kvm")
    for parameters in ({"unprivileged": 0}, {"delete": "unprivileged"}, {"unprivileged": ""}):
        with pytest.raises(ParameterError) as raised:
            await world.set(**parameters)
        assert "read-only option" in raised.value.errors["unprivileged"]


async def test_a_restore_replaces_the_volumes_only_when_it_has_succeeded(world: World) -> None:
    await world.create()
    old, fill = world.config, AsyncMock(side_effect=[GuestError("damaged"), {}])
    plan = Plan(old.edit({"rootfs": f"local:{SIZE}", "cores": "3"}), fill, replaces=old, is_restore=True)
    pending = plan.config.with_pending(Pending({"mp0": "/,mp=/a"}))
    with pytest.raises(GuestError, match="pending changes"):
        await Creation(world.context()).work(replace(plan, config=pending))
    with pytest.raises(GuestError, match="damaged"):
        await (await Creation(world.context()).work(plan)).run(Lines())
    assert (world.config, world.volumes) == (old, ["vm-500-disk-0"])
    await (await Creation(world.context()).work(plan)).run(Lines())
    assert (world.config.cpus, world.volumes) == (3, ["vm-500-disk-1"])


async def test_a_deleted_mount_point_keeps_its_volume_until_that_is_deleted_too(world: World) -> None:
    await world.create()
    await world.set(mp0=f"local:{SIZE},mp=/a", mp1="/tank,mp=/b")
    volume = world.config.mounts["mp0"].disk.file
    await world.set(delete="mp0,mp1")
    assert [disk.file for disk in world.config.unused.values()] == [volume]
    await world.set(mp3=f"{volume},mp=/c")
    assert not world.config.unused and world.config.mounts["mp3"].disk.size_bytes
    await world.set(delete="mp3", protection=1)
    for refused in (world.set(delete="unused0"), world.ask(f"DELETE {ONE}")):
        with pytest.raises(GuestError, match="CT 500 - protection mode enabled; run 'pct set 500"):
            await refused
    await world.set(protection=0)
    await world.set(delete="unused0")
    assert world.volumes == ["vm-500-disk-0"]


async def test_wrong_changes_change_nothing(world: World) -> None:
    await world.create(lock="backup")
    with pytest.raises(GuestError, match="run 'pct unlock 500'"):
        await world.set(cores=1)
    await world.ask("POST /kvorum/nodes/{node}/lxc/{vmid}/unlock")
    before = world.config.document.render()
    for parameters in (
        {"delete": "rootfs"}, {"rootfs": "local:1"}, {"rootfs": ""}, {"delete": "lxc.idmap"},
        {"mp0": f"{world.config.mounts['rootfs'].volume},mp=/a"}, {"mp0": "vms:1,mp=/a"},
        {"cores": 1, "delete": "cores"},
    ):  # fmt: skip
        with pytest.raises(ParameterError):
            await world.set(**parameters)
    with pytest.raises(Conflict):
        await world.set(cores=1, digest="0" * 40)
    with pytest.raises(GuestError, match="a VM, not a container"):
        await world.set(vmid=100, cores=1)
    assert world.config.document.render() == before and world.volumes == ["vm-500-disk-0"]


async def test_a_running_container_applies_what_it_can_and_the_rest_is_pending(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.create(net0="name=eth0,bridge=vmbr0")
    mac, change = world.config.cards["net0"].mac, run(world, monkeypatch)
    await world.set(memory=64, tags="a", tty=1, net0="name=eth0,bridge=vmbr1", mp0=f"local:{SIZE},mp=/a")
    config = world.config
    assert (config.memory_mib, config.text("tags"), config.bridges) == (64, "a", {"net0": "vmbr1"})
    assert config.pending.changes.keys() == {"tty", "mp0"} and config.cards["net0"].mac == mac
    assert {"key": "tty", "pending": 1} in await world.ask(f"GET {ONE}/pending")
    assert "tty" in await world.ask(f"GET {ONE}/config")
    assert "tty" not in await world.ask(f"GET {ONE}/config", current=1)
    await world.set(revert="mp0,tty")
    assert not world.config.pending and list(world.config.unused) == ["unused0"]
    change.side_effect = GuestError("it uses more")
    with pytest.raises(ParameterError) as raised:
        await world.set(memory=16)
    assert "it uses more; the change is pending" in raised.value.errors["memory"]
    assert (world.config.memory_mib, world.config.pending.changes) == (64, {"memory": "16"})
    with pytest.raises(ParameterError, match="the change was taken back"):
        await world.set(memory=32, cores=1, **{"kvorum-revert-failed": 1})
    assert world.config.pending.changes == {"memory": "16"}
    with pytest.raises(GuestError, match="CT 500 is running - destroy failed"):
        await world.ask(f"DELETE {ONE}")


async def test_a_bind_mount_becomes_shared_without_a_restart(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.create()
    await world.set(mp0="/tank,mp=/a")
    run(world, monkeypatch)
    for other in ("/tank,mp=/b", "/pool,mp=/a", "/tank,mp=/a,ro=1"):
        await world.set(mp0=f"{other},shared=1")
        assert world.config.pending and not world.config.mounts["mp0"].shared
    await world.set(mp0="/tank,shared=1,mp=/a")
    assert not world.config.pending and world.config.mounts["mp0"].shared


async def test_the_features_of_vms_leave_a_running_container_alone(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.store.write(FILE, "rootfs: local:500/vm-500-disk-0.raw\n")
    run(world, monkeypatch)
    for kind in (kind for kind in Kind if GuestType.CONTAINER in kind.rules.types):
        async with world.node.manager.gate.hold(Operation(kind, CT, kind.rules.origins[0])):
            pass
    for finisher in (world.node.snapshots.finisher, world.node.hibernator.finisher):
        await finisher.finish(None)
        assert not finisher.needs_recovery.is_set()


def test_pct_prints_raw_lines_last_and_no_nul() -> None:
    answer = {"swap": 0, "lxc": [["lxc.b", "1"], ["lxc.a", ""]], "env": "A=1\0B=2", "digest": "0"}
    assert output.config(answer, Mock()) == "env: A=1\\0B=2\nswap: 0\nlxc.b: 1\nlxc.a: \n"
    assert output.pending([{"key": "env", "pending": "A=1\0B=2"}], Mock()) == "new env: A=1\\0B=2\n"


@pytest.mark.parametrize(
    ("text", "is_container"),
    [
        ("rootfs: a:b\n", True), ("\ufeffrootfs: a:b", True), ("arch: amd64\r rootfs : a:b\r", True),
        ("#rootfs: a:b\nscsi0: a:b\n", False), ("name: rootfs: a\n", False),
    ],
)  # fmt: skip
def test_a_text_without_a_path_is_a_containers_if_it_has_a_root(text: str, is_container: bool) -> None:
    assert (parse_config(200, text).label == "CT 200") == is_container
    assert parse_config(200, text, "nodes/n1/qemu-server/200.conf").label == "VM 200"


@pytest.mark.parametrize("line", ["unprivilegd: 1", "unprivileged: yess"])
async def test_no_change_turns_a_mistyped_unprivileged_into_a_privileged_container(
    world: World, line: str
) -> None:
    await world.store.write(FILE, f"rootfs: local:500/vm-500-disk-0.raw\n{line}\n")
    key = line.partition(":")[0]
    for parameters in ({"delete": key}, {"unprivileged": 0}):
        with pytest.raises(ParameterError) as raised:
            await world.set(**parameters)
        assert "would make CT 500 privileged" in raised.value.errors[key]
    await world.set(cores=1)
    with pytest.raises(GuestError, match="correct the spelling in the file") as error:
        world.config.check_complete()
    assert "pct set" not in str(error.value)


async def test_a_live_change_passes_on_its_warnings_and_names_a_refused_key_once(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.store.write(FILE, "rootfs: local:500/vm-500-disk-0.raw\n")
    change, context = run(world, monkeypatch), world.context()
    monkeypatch.setattr(world, "context", lambda: context)
    change.side_effect = lambda vmid, key, value, log_line: log_line("WARN: no controller") or True
    await world.set(memory=64)
    assert context.warnings == ["no controller"]
    change.side_effect = GuestError("net1: tag=5 needs an interface")
    with pytest.raises(ParameterError) as raised:
        await world.set(net1="name=eth1,bridge=vmbr0,tag=5")
    assert raised.value.errors["net1"].startswith("tag=5 needs")


@pytest.mark.parametrize(("key", "value"), [("mp0", "/dev/mistyped,mp=/media"), ("dev0", "/dev/mistyped")])
async def test_setting_what_the_node_lacks_gives_a_warning(world: World, key: str, value: str) -> None:
    await world.create()
    context = world.context()
    world.context = lambda: context
    await world.set(**{key: value})
    (warning,) = context.warnings
    assert key in warning and "/dev/mistyped" in warning


async def test_one_variable_changes_alone_and_env_names_the_lost_ones(world: World) -> None:
    await world.create(env=r"PATH=/bin\0TZ=A\0discovery.type=one")
    await asyncio.gather(world.set(set_env="TZ=B, c=d"), world.set(set_env="my-prompt=$ "))
    await world.set(unset_env="discovery.type")
    assert world.config.env == {"PATH": "/bin", "TZ": "B, c=d", "my-prompt": "$ "} and not world.warnings
    for bad in ("TZ", "A=1\nB", r"A=1\0B=2", "A=" + "x" * 8190):
        with pytest.raises(ParameterError, match="set-env"):
            await world.set(set_env=bad)
    with pytest.raises(ParameterError, match="together"):
        await world.set(set_env="A=1", delete="env")
    await world.set(env="TZ=C")
    assert "loses PATH and my-prompt" in world.warnings[0]
    await world.set(unset_env="TZ")
    assert "env" not in world.config.settings
    assert ContainerConfig.parse(CT, r"env: A=1\0b.c=2").env == {"A": r"1\0b.c=2"}  # as 0.4 has read it


async def test_raw_variables_count_as_env(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    await world.create(env="TZ=overruled")
    raw = "lxc.environment.runtime: TZ=A\nlxc.environment.runtime: B=1\nlxc.environment: C=1\n"
    await world.store.write(FILE, world.config.document.render() + raw)
    assert (await world.ask(f"GET {ONE}/config"))["env"] == "TZ=A\0B=1"
    run(world, monkeypatch)
    await world.set(set_env="TZ=B")
    for overruled in ({"set_env": "C=2"}, {"unset_env": "C"}):
        with pytest.raises(ParameterError, match="raw lines overrule C"):
            await world.set(**overruled)
    assert world.config.env == {"TZ": "A", "B": "1"} and len(world.config.raw) == 1
    assert world.config.applied().env == {"TZ": "B", "B": "1"}


async def test_an_image_and_single_variables_pass_the_checks_of_env(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.rights = {(path, name) for path in ("/", f"/vms/{CT}", "/storage/local") for name in PRIVILEGES}
    monkeypatch.setattr(FromTemplate, "fill", fill := AsyncMock())
    for env, unprivileged, error in (("A=1", 0, "only root"), ("A=" + "x" * 9000, 1, "at most 8192")):
        fill.return_value = {"env": env}
        with pytest.raises(KvorumError, match=error):
            await world.create(unprivileged=unprivileged)
        assert world.has_nothing
    fill.return_value = {"lxc.init.cwd": "/app", "env": rf"PATH={environment.PATH}\0HOME=/root"}
    await world.create(unprivileged=0)
    with pytest.raises(PermissionDenied, match="only root"):
        await world.set(set_env="A=1")


async def test_an_image_s_variables_fit_beside_the_longest_env(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    own = "A=" + "x" * 8190
    monkeypatch.setattr(FromTemplate, "fill", AsyncMock(return_value={"env": rf"B=1\0{own}"}))
    await world.create(env=own)
    assert world.config.env.keys() == {"A", "B"}


async def test_a_changed_card_keeps_its_mac_address_and_its_filter(world: World) -> None:
    await world.create(net0="name=eth0,bridge=vmbr0,firewall=0")
    before = world.config.cards["net0"]
    await world.ask(f"PUT {ONE}/config", net0="name=eth0,bridge=vmbr0,tag=20")
    after = world.config.cards["net0"]
    assert (after.mac, after.nic.options) == (before.mac, {"firewall": "0", "tag": "20"})
