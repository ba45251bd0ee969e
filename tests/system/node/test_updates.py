"""Tests the API for updates with real apt and dpkg, in a private root."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import itertools
import os
import re
import shutil
import signal
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
from built import daemon_in
from driven_clock import hurry
from dummy_packages import RUNNING_KERNEL, Package, PrivateSystem, kernel, source_line
from memory_store import MemoryStore

from kvorum.api.declaration import Identity, plain
from kvorum.api.tasks import TaskRunner
from kvorum.cli.arguments import Presentation
from kvorum.cli.output import updates as output
from kvorum.core.errors import Conflict, KvorumError, PermissionDenied
from kvorum.node.services import ServiceControl
from kvorum.node.updates import installer, problems
from kvorum.node.updates.service import Updates
from kvorum.notifications.model import Event
from kvorum.notifications.notifier import Notifier

pytestmark = pytest.mark.timeout(300)
LISTS, UPDATES = "/nodes/n1/apt/update", "/kvorum/nodes/n1/updates"
REPOSITORIES = "/nodes/n1/apt/repositories"
WAITS = """echo "before the wait"; cd "$DPKG_ROOT"; echo $$ > waiting.new; mv waiting.new waiting
while [ -d "$DPKG_ROOT" ] && [ ! -e "$DPKG_ROOT/go" ]; do sleep 0.05; done; echo "after the wait"
"""
"""A script that waits until the test creates the file ``go``."""


class Node:
    """A daemon whose packages are a private system."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.store = folder, MemoryStore("n1")
        self.system = PrivateSystem(folder / "host")
        self.publish = self.system.repository.publish
        self._stack = contextlib.AsyncExitStack()

    async def start(self) -> None:
        self.daemon = daemon_in(self.folder, self.store)
        self.tasks = self.daemon.services.get(TaskRunner)
        await self._stack.enter_async_context(self.daemon.parts["tasks"])

    async def stop(self) -> None:
        await self._stack.aclose()

    async def call(self, verb: str, path: str, who: Identity | None = None, **parameters: str) -> Any:
        match, who = self.daemon.router.match(verb, path), who or Identity("root@pam")
        self.daemon.caller.authorise(match, who, [])
        return plain(await self.daemon.caller.call(match, who, list(parameters.items())))

    async def task(self, path: str, **parameters: str) -> str:
        return (await self.tasks.wait(await self.call("POST", path, **parameters))).status

    async def offer(self, *packages: Package) -> None:
        """Install version 1 of each package, and refresh the lists with the given versions."""
        self.system.install(*(Package(package.name, "1") for package in packages))
        self.publish(*packages)
        assert await self.task(LISTS) == "OK"

    async def inside_postinst(self, then: str = "") -> str:
        """Start an installation, and return its UPID while a package's script waits."""
        await self.offer(Package("slow", "2", postinst=WAITS + then))
        upid = str(await self.call("POST", UPDATES))
        await self.logged(upid, "before the wait")
        await until((self.system.root / "waiting").exists)
        return upid

    async def logged(self, upid: str, text: str) -> None:
        while not any(text in line for line in await self.tasks.lines(upid)):
            assert self.tasks.find(upid).endtime is None, await self.tasks.lines(upid)
            await asyncio.sleep(0.05)

    async def problems(self) -> list[str]:
        return [problem.code for problem in await problems.find(self.daemon.services.get(Updates), "n1")]

    def go(self) -> None:
        (self.system.root / "go").touch()


async def until(condition: Callable[[], object]) -> None:
    while not condition():
        await asyncio.sleep(0.05)


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    node = Node(tmp_path)
    await node.start()
    yield node
    node.go()
    await node.stop()


async def test_updates_are_listed_and_installed_and_a_new_kernel_needs_a_reboot(node: Node) -> None:
    new = kernel()
    node.system.install(Package("meta", "1"), Package("tool", "1", files={"etc/tool": "old"}))
    (node.system.root / "etc/tool").write_text("mine")
    node.publish(new, Package("meta", "2", fields={"Depends": new.name}))
    node.publish(Package("tool", "2", files={"etc/tool": "new"}))
    assert (await node.call("GET", UPDATES))["refresh"] == {}
    assert await node.task(LISTS) == "OK"
    rows = await node.call("GET", LISTS)
    assert [(row["Package"], row.get("OldVersion")) for row in rows] == [
        (new.name, None), ("meta", "1"), ("tool", "1"),
    ]  # fmt: skip
    assert rows[2] == {
        "Package": "tool", "Title": "dummy tool", "Description": "It does nothing.", "Origin": "Dummies",
        "OldVersion": "1", "Version": "2", "Arch": "all", "Section": "misc", "Priority": "optional",
    }  # fmt: skip
    before = await node.call("GET", UPDATES)
    assert before["pending"] == {"count": 3, "removals": [], "kept-back": [], "reboot-likely": True}
    assert before["refresh"]["succeeded"] and not before["reboot"]["needed"]

    assert await node.task(UPDATES) == "OK"
    assert node.system.versions() == {new.name: new.version, "meta": "2", "tool": "2"}
    assert (node.system.root / "etc/tool").read_text() == "mine"
    after = await node.call("GET", UPDATES)
    assert (after["installation"]["status"], after["installation"]["message"]) == (
        "ok",
        "installed 3 updates",
    )
    assert after["pending"]["count"] == 0 and after["reboot"]["packages"] == [new.name]
    assert after["reboot"]["reasons"][0].endswith(f"is installed, but {RUNNING_KERNEL} is running")
    assert await node.problems() == ["update-needs-reboot"]
    assert "ok, " in output.status(after, Presentation()) and "tool" in output.listing(rows, Presentation())
    node.system.reboot()
    assert await node.problems() == []
    assert not (await node.call("GET", UPDATES))["reboot"]["needed"]


def release(number: int) -> str:
    return f"6.12.{number}+deb13-amd64"


async def with_kernels(node: Node, count: int, *more: Package) -> None:
    """Install the kernels of ``count`` earlier updates, and offer the next. The first kernel is running."""
    *old, new = (kernel(release(number)) for number in range(1, count + 2))
    node.system.install(*old, *more, Package("linux-image-amd64", "1", fields={"Depends": old[-1].name}))
    node.system.mark("auto", *(package.name for package in (*old, *more)))
    node.publish(new, Package("linux-image-amd64", "2", fields={"Depends": new.name}))
    assert await node.task(LISTS) == "OK"


def kernels(node: Node) -> list[int]:
    return sorted(int(re.findall(r"\d+", file.name)[2]) for file in node.system.root.glob("boot/vmlinuz-*"))


def enlarge(file: Path) -> None:
    """Make a file seem larger than the free space of its file system. It stays sparse."""
    os.truncate(file, shutil.disk_usage(file).total + (1 << 30))


async def test_unused_kernels_go_but_never_the_running_one_or_one_that_is_wanted(node: Node) -> None:
    common = Package("linux-headers-6.12.2+deb13-common", "1")
    headers = Package(f"linux-headers-{release(2)}", "1", fields={"Depends": common.name})
    user = Package("driver", "1", fields={"Depends": kernel(release(5)).name})
    await with_kernels(node, 8, common, headers, user, Package("unused", "1"))
    node.system.mark("manual", kernel(release(3)).name)
    node.system.mark("hold", kernel(release(4)).name)
    going = [headers.name, common.name, kernel(release(2)).name, kernel(release(6)).name]
    assert (await node.call("GET", UPDATES))["pending"]["removals"] == going
    assert await node.task(UPDATES) == "OK"
    # apt asks this machine for the running kernel, so it protects 7 in the place of 1.
    assert kernels(node) == [1, 3, 4, 5, 7, 8, 9]
    assert {"unused", "driver"} <= node.system.versions().keys() - set(going)
    (node.system.root / "etc/apt/apt.conf.d/keep").write_text('APT::Get::AutomaticRemove::Kernels "false";\n')
    assert (await node.call("GET", UPDATES))["pending"]["removals"] == []


async def test_space_in_boot_is_checked_before_dpkg_and_old_kernels_count_as_free(node: Node) -> None:
    await with_kernels(node, 5)
    for number in range(1, 6):
        enlarge(node.system.root / f"boot/initrd.img-{release(number)}")
    node.system.mark("manual", kernel(release(2)).name)
    refusal = (await node.call("GET", UPDATES))["pending"]["refusal"]
    assert re.match(r"the updates need \d+ MiB in /, which has \d+ MiB free;", refusal)
    assert refusal.endswith(f"linux-image-RELEASE' ({release(2)}, {release(4)} and {release(5)})")
    assert (await node.task(UPDATES)).startswith("the updates need ") and kernels(node) == [1, 2, 3, 4, 5]
    node.system.mark("auto", kernel(release(2)).name)
    assert await node.task(UPDATES) == "OK" and kernels(node) == [1, 4, 5, 6]


async def test_a_package_that_does_not_fit_is_refused_and_downloads_do_not_pile_up(node: Node) -> None:
    root = node.system.root
    sources = root / "etc/apt/sources.list"
    sources.write_text(sources.read_text().replace("file:", "copy:"))  # which apt downloads into its cache
    await node.offer(Package("tool", "2", fields={"Installed-Size": str(1 << 36)}))
    assert (await node.task(UPDATES)).startswith("the updates need 67108")
    assert node.system.versions() == {"tool": "1"}
    keep, cache = root / "etc/apt/apt.conf.d/keep", root / "var/cache/apt/archives"
    keep.write_text('APT::Keep-Downloaded-Packages "true";\n')
    node.publish(Package("tool", "3~b+1"))
    assert await node.task(LISTS) == "OK"
    (change,) = (await node.daemon.services.get(Updates).available.pending()).plan.changes
    assert await node.task(UPDATES) == "OK" and list(cache.glob("*.deb")) == [cache / change.file]
    keep.unlink()
    node.publish(Package("tool", "4"))
    assert (await node.task(LISTS), await node.task(UPDATES)) == ("OK", "OK")
    assert list(cache.glob("*.deb")) == []


async def test_no_reboot_leads_into_a_kernel_without_its_zfs_or_its_initrd(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    targets: list[str] = []

    async def power(self: ServiceControl, target: str) -> None:
        targets.append(target)

    monkeypatch.setattr(ServiceControl, "power", power)
    root, path = node.system.root, "/nodes/n1/status"
    await with_kernels(node, 1)
    (root / "sys/module/zfs").mkdir(parents=True)
    (modules := root / "usr/lib/modules" / release(2)).mkdir(parents=True)
    (modules / "modules.dep").write_text("kernel/fs/notzfs.ko.xz:\nkernel/a.ko: updates/dkms/zfs.ko.xz\n")
    assert await node.task(UPDATES) == "WARNINGS: 1"
    assert await node.problems() == ["update-kernel-incomplete"]
    status = output.status(await node.call("GET", UPDATES), Presentation())
    assert "has no ZFS module" in status
    # Headers depend on their kernel, so apt would never remove it if they counted as installed by name.
    assert f"'apt install --mark-auto linux-headers-{release(2)}'" in status
    with pytest.raises(Conflict, match=re.escape(f"kernel {release(2)} has no ZFS module")):
        await node.call("POST", path, command="reboot")
    (modules / "modules.dep").write_text("updates/dkms/zfs.ko.xz: updates/dkms/spl.ko.xz\n")
    (initrd := root / f"boot/initrd.img-{release(2)}").write_text("")
    with pytest.raises(Conflict, match="has no initrd"):
        await node.call("POST", path, command="reboot")
    assert targets == []
    await node.call("POST", path, command="shutdown")
    await node.call("POST", path, command="reboot", force="1")
    initrd.write_text("whole")
    await node.call("POST", path, command="reboot")
    assert targets == ["poweroff.target", "reboot.target", "reboot.target"]
    assert await node.problems() == ["update-needs-reboot"]


async def test_the_plan_has_what_apt_then_installs_removes_and_keeps_back(node: Node) -> None:
    node.system.install(Package("obsolete", "1"))
    node.publish(Package("library", "1"))
    fields = {"Conflicts": "obsolete", "Depends": "library", "Priority": "required", "Essential": "yes"}
    await node.offer(Package("tool", "2", fields=fields), Package("held", "2"))
    node.system.mark("hold", "held")
    pending = (await node.call("GET", UPDATES))["pending"]
    assert (pending["count"], pending["removals"], pending["kept-back"]) == (2, ["obsolete"], ["held"])
    assert await node.task(UPDATES) == "OK"
    assert node.system.versions() == {"tool": "2", "library": "1", "held": "1"}


async def test_a_repository_that_fails_fails_the_refresh_but_hides_no_other_updates(node: Node) -> None:
    await node.offer(Package("tool", "2"))
    node.publish(Package("tool", "3"))
    extra = node.system.root / "etc/apt/sources.list.d/gone.list"
    extra.write_text(source_line(node.folder / "gone"))
    error = await node.task(LISTS, quiet="1")
    assert error.startswith("can't refresh the package lists") and "gone" in error
    assert (await node.call("GET", UPDATES))["refresh"]["error"] == error
    assert [row["Version"] for row in await node.call("GET", LISTS)] == ["3"]
    assert await node.problems() == []
    record = node.folder / "state/updates/refresh.json"
    record.write_text(re.sub(r'"failing_since":\d+', '"failing_since":1', record.read_text()))
    await node.task(LISTS)
    assert await node.problems() == ["update-refresh-failing"]
    extra.write_text("nonsense\n")
    status = await node.call("GET", UPDATES)
    assert "pending" not in status and "gone.list" in status["error"]
    extra.unlink()
    (node.system.root / "etc/apt/sources.list").unlink()
    assert "apt has no repository" in await node.task(LISTS)


async def test_a_failing_package_is_named_and_its_next_version_mends_it(node: Node) -> None:
    await node.offer(Package("bad", "2", postinst="exit 3"), Package("good", "2"))
    error = await node.task(UPDATES)
    assert error.startswith("package 'bad' failed to install (") and "exit status 3" in error
    last = (await node.call("GET", UPDATES))["installation"]
    assert (last["status"], last["message"]) == ("failed", error)
    assert await node.task(UPDATES) == error
    assert await node.problems() == ["update-failed"]
    node.publish(Package("bad", "3"))
    assert (await node.task(LISTS), await node.task(UPDATES)) == ("OK", "OK")
    assert node.system.versions() == {"bad": "3", "good": "2"}


async def test_a_failure_does_not_lose_the_reboot_that_another_package_needs(node: Node) -> None:
    await node.offer(Package("bad", "2", postinst='test -e "$DPKG_ROOT/go"'), Package("libc6", "2"))
    assert (await node.task(UPDATES)).startswith("package 'bad' failed")
    assert (await node.call("GET", UPDATES))["reboot"]["packages"] == ["libc6"]
    assert await node.problems() == ["update-failed"]  # a reboot is bad advice until the packages are whole
    node.go()
    assert await node.task(UPDATES) == "OK"
    assert await node.problems() == ["update-needs-reboot"]


async def test_an_apt_that_succeeds_without_installing_fails_the_task(node: Node) -> None:
    await node.offer(Package("libc6", "2"))
    (node.system.root / "etc/apt/apt.conf.d/download").write_text('APT::Get::Download-Only "true";\n')
    assert (await node.task(UPDATES)).startswith("apt reported success, but did not install libc6;")
    assert not (await node.call("GET", UPDATES))["reboot"]["needed"]


async def test_a_repair_in_the_shell_ends_the_problem(node: Node) -> None:
    await node.offer(Package("bad", "2", preinst="exit 1"))
    assert (await node.task(UPDATES)).startswith("package 'bad' failed to install (")
    assert await node.problems() == ["update-failed"]
    listing = node.daemon.router.match("GET", LISTS), Identity("root@pam")
    (warning,) = (await node.daemon.caller.answer(*listing, [])).warnings
    assert "is unfinished" in warning
    node.system.install(Package("bad", "3"))
    os.utime(node.system.root / "var/lib/dpkg/status", (2**32, 2**32))  # later than the failure's second
    assert await node.problems() == []
    assert not (await node.daemon.caller.answer(*listing, [])).warnings


async def test_a_stop_ends_a_download(node: Node) -> None:
    await node.offer(Package("tool", "2"))
    file = node.system.repository.folder / "tool_2_all.deb"
    file.unlink()
    os.mkfifo(file)  # apt waits for its content
    upid = await node.call("POST", UPDATES)
    await node.logged(upid, "will be upgraded")
    await node.tasks.stop(upid, "root@pam")
    assert node.tasks.find(upid).status.startswith("interrupted: stopped by root@pam")
    assert node.system.versions() == {"tool": "1"} and await node.problems() == []


async def test_nothing_is_installed_if_kvorum_would_be_removed(node: Node) -> None:
    node.system.install(Package("kvorum", "1"))
    await node.offer(Package("tool", "2", fields={"Conflicts": "kvorum", "Essential": "yes"}))
    pending = (await node.call("GET", UPDATES))["pending"]
    assert pending["removals"] == ["kvorum"] and "would remove kvorum" in pending["refusal"]
    assert await node.task(UPDATES) == pending["refusal"]
    assert node.system.versions() == {"kvorum": "1", "tool": "1"}


@pytest.mark.parametrize(("then", "ends_unseen"), [("", False), ("exit 1", True)])
async def test_log_and_result_survive_a_restart_of_the_daemon(
    node: Node, then: str, ends_unseen: bool
) -> None:
    upid = await node.inside_postinst(then)
    await node.stop()
    files = node.folder / "state/updates"
    if ends_unseen:
        node.go()
        await until(lambda: "running" not in (files / "installation.json").read_text())
    await node.start()
    if not ends_unseen:
        assert (await node.call("GET", UPDATES))["installation"] == {"upid": upid, "status": "running"}
        assert [str(record.upid) for record in node.tasks.running()] == [upid]
        node.go()
    status = (await node.tasks.wait(upid)).status
    assert status.startswith("package 'slow' failed" if then else "OK")
    lines, written = await node.tasks.lines(upid), (files / "installation.log").read_bytes().split(b"\n")[:-1]
    assert lines[: len(written)] == [line.strip(b"\r").split(b"\r")[-1].decode() for line in written]
    assert "after the wait" in lines and sum(line.startswith("TASK ") for line in lines) == 1
    assert [str(record.upid) for record in node.tasks.ended()].count(upid) == 1


async def test_a_power_cut_is_reported_and_the_next_run_repairs_it(node: Node) -> None:
    upid = await node.inside_postinst()
    await node.stop()
    pids = [int((node.system.root / "waiting").read_text())]
    while b"kvorum.node.updates.worker" not in Path(f"/proc/{pids[-1]}/cmdline").read_bytes():
        pids.append(int(Path(f"/proc/{pids[-1]}/stat").read_text().rpartition(")")[2].split()[1]))
    for pid in reversed(pids):
        os.kill(pid, signal.SIGKILL)
    await node.start()
    assert (await node.tasks.wait(upid)).status == installer.INTERRUPTED
    assert (await node.call("GET", UPDATES))["installation"]["status"] == "failed"
    assert node.system.versions() == {}
    node.go()
    assert await node.task(UPDATES) == "OK"
    assert node.system.versions() == {"slow": "2"}


async def test_while_dpkg_runs_a_stop_and_a_second_task_are_refused(node: Node) -> None:
    upid = await node.inside_postinst()
    with pytest.raises(Conflict, match="dpkg is installing"):
        await node.tasks.stop(upid, "root@pam")
    for path in (UPDATES, LISTS):
        with pytest.raises(Conflict, match="are being installed"):
            await node.call("POST", path)
    node.go()
    assert (await node.tasks.wait(upid)).status == "OK"


async def test_the_task_waits_for_the_lock_of_dpkg_and_can_be_stopped_meanwhile(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.offer(Package("tool", "2"))
    with (node.system.root / "var/lib/dpkg/lock-frontend").open("wb") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        upid = await node.call("POST", UPDATES)
        await node.tasks.stop(upid, "eve@pve")
        assert node.tasks.find(upid).status == "interrupted: stopped by eve@pve; no update was installed"
        with monkeypatch.context() as patch:
            patch.setattr(installer, "LOCK_WAIT_S", 0.0)
            assert "has held dpkg's lock" in await node.task(UPDATES)
        upid = await node.call("POST", UPDATES)
        await node.logged(upid, "Waiting for another program")
        assert node.system.versions() == {"tool": "1"}
    assert (await node.tasks.wait(upid)).status == "OK"


async def test_only_root_installs(node: Node) -> None:
    await node.store.write("user.cfg", "user:ada@pve:1:0::::::\nacl:1:/:ada@pve:Administrator:\n")
    assert "reboot" in await node.call("GET", UPDATES, Identity("ada@pve"))
    with pytest.raises(PermissionDenied):
        await node.call("POST", UPDATES, Identity("ada@pve"))


async def test_a_daemon_without_its_own_apt_never_uses_that_of_the_host(node: Node) -> None:
    (node.system.root / "apt.conf").unlink()
    assert "apt is not set up" in await node.task(UPDATES)
    assert "apt is not set up" in await node.task(LISTS)


async def test_each_update_is_announced_once(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    sent: list[str] = []

    async def notify(self: Notifier, event: Event) -> None:
        sent.append(self._render(event).message)

    monkeypatch.setattr(Notifier, "notify", notify)
    await node.stop()
    await node.start()
    await node.offer(Package("tool", "2"))
    assert sent == []
    for _ in range(2):
        await node.task(LISTS, notify="1")
    assert len(sent) == 1 and "tool: 1 -> 2" in sent[0]
    node.publish(Package("tool", "3"))
    await node.store.write("datacenter.cfg", "notify: package-updates=never\n")
    await node.task(LISTS, notify="1")
    assert len(sent) == 1
    await node.store.write("datacenter.cfg", "notify: package-updates=auto\n")
    hurry(10_000)
    monkeypatch.setattr("kvorum.node.updates.service.REFRESH_AFTER_S", 0.0)
    async with node.daemon.parts["updates"]:
        await until(lambda: len(sent) == 2)
    assert "tool: 1 -> 3" in sent[1]


async def test_apt_is_asked_again_only_when_its_files_have_changed(node: Node) -> None:
    await node.offer(Package("tool", "2"))
    available = node.daemon.services.get(Updates).available
    first, second = await asyncio.gather(available.pending(), available.pending())
    assert first is second and first.rows
    node.system.install(Package("tool", "2"))
    assert (await available.pending()).rows == []


async def test_the_changelog_of_a_package_is_shown(node: Node) -> None:
    node.system.install(
        Package("tool", "1", files={"usr/share/doc/tool/changelog.Debian": "tool (1): news\n"})
    )
    assert "tool (1): news" in await node.call("GET", "/nodes/n1/apt/changelog", name="tool", version="1")
    with pytest.raises(KvorumError, match=r"can't get the changelog of 't\.\.l'"):
        await node.call("GET", "/nodes/n1/apt/changelog", name="t..l")


LIST = """# See sources.list(5).
deb [ arch=amd64,i386 signed-by=/k.gpg ] http://ann:secret@a.invalid/debian trixie main contrib # ours\r
#deb-src http://b.invalid/debian trixie main
\tdeb\thttp://c.invalid/flat ./
"""
SOURCES = """# The system
Types: deb deb-src
uris: http://d.invalid/debian
  http://e.invalid/debian
Suites: trixie trixie-updates
# Components: non-free
Components: main
Signed-By: /k.gpg

Types: deb
URIs: https://enterprise.proxmox.com/debian/pve
Suites: trixie
Components: pve-enterprise
Enabled: False
"""


async def test_the_repositories_are_those_that_apt_reads(node: Node) -> None:
    folder = node.system.root / "etc/apt"
    (folder / "sources.list").write_text(LIST)
    (folder / "sources.list.d/debian.sources").write_text(SOURCES)
    (folder / "sources.list.d/old.list.bak").write_text("deb http://f.invalid/debian trixie main\n")
    answer = await node.call("GET", REPOSITORIES)
    assert (answer["errors"], answer["infos"]) == ([], []) and "secret" not in str(answer)
    rows = [row for file in answer["files"] for row in file["repositories"]]
    assert [row["Enabled"] for row in rows] == [True, False, True, True, False]
    assert rows[0] == {
        "Types": ["deb"], "URIs": ["http://a.invalid/debian"], "Suites": ["trixie"],
        "Components": ["main", "contrib"], "FileType": "list", "Enabled": True, "Comment": "ours",
        "Options": [
            {"Key": "Architectures", "Values": ["amd64", "i386"]}, {"Key": "Signed-By", "Values": ["/k.gpg"]},
        ],
    }  # fmt: skip
    argv = ["apt-get", "indextargets", "--no-release-info", "--format", "$(TARGET_OF) $(SITE) $(RELEASE)"]
    assert {*(await node.system.apt.ask(argv)).splitlines()} == {
        " ".join(words)
        for row in rows
        if row["Enabled"]
        for words in itertools.product(row["Types"], row["URIs"], row["Suites"])
    }
    broken = {"a.list": "deb http://a.invalid\n", "b.sources": "Types: deb\n", "c.sources": "deb x\n"}
    for name, text in broken.items():
        (folder / "sources.list.d" / name).write_text(text)
    after = await node.call("GET", REPOSITORIES)
    assert [Path(error["path"]).name for error in after["errors"]] == [*broken]
    assert after["files"] == answer["files"] and after["digest"] != answer["digest"]


async def test_a_repository_of_proxmox_is_a_problem_before_any_refresh(node: Node) -> None:
    for name, text, is_problem in (
        ("a.list", "deb http://download.proxmox.com/debian/pve trixie pve-no-subscription", True),
        ("a.list", "deb http://download.proxmox.com/debian/ceph-squid trixie no-subscription", True),
        ("a.list", "deb http://mirror.invalid/x trixie pve-no-subscription", True),
        ("a.sources", SOURCES.replace("Enabled: False", ""), True),
        ("a.sources", SOURCES, False),
        ("a.list", "# deb http://download.proxmox.com/debian/pve trixie pve-no-subscription", False),
        ("a.list", "deb http://download.proxmox.com/debian/pbs-client trixie main", False),
        ("a.list", "deb http://notproxmox.com/debian trixie main", False),
    ):
        file = node.system.root / "etc/apt/sources.list.d" / name
        file.write_text(text)
        assert await node.problems() == ["update-proxmox-repository"] * is_problem, text
        assert len((await node.call("GET", REPOSITORIES))["infos"]) == is_problem
        file.unlink()
