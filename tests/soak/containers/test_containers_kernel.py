"""Tests containers on Debian's own kernel, which has the cgroup controllers, AppArmor and VLANs."""

from __future__ import annotations

import base64
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import published_debian
import pytest
from lab_fixtures import kernel_image
from lab_tools.vm import Vm

from kvorum.devtools.lab import rootfs, templates

CONFIG = """\
rootfs: local:100/vm-100-disk-0.raw
unprivileged: 1
memory: 48
swap: 0
cpulimit: 0.9
net0: name=eth0,bridge=vmbr0,tag=20,trunks=30,rate=1
dev0: /dev/kmsg,deny-write=1,mode=0666
"""
PREPARE = """
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t securityfs securityfs /sys/kernel/security
echo +cpu +cpuset +io +memory >/sys/fs/cgroup/cgroup.subtree_control
mkdir /sys/fs/cgroup/unit /tmp/root
modprobe -a bridge veth fuse
ip link add vmbr0 up type bridge vlan_filtering 1
apparmor_parser /etc/apparmor.d/usr.bin.lxc-start
lxcfs /var/lib/lxcfs </dev/null >/dev/null 2>&1 &
until test -e /var/lib/lxcfs/proc; do sleep 0.2; done
"""
# The machine has no systemd, so this takes the steps of a boot itself, and gives LXC a cgroup.
BOOT = """
import asyncio, subprocess, sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.container import inside
from kvorum.guests.container.lxc import cards, compiler, files, host, log, staging, unit

async def boot():
    config, own = ContainerConfig.parse(100, sys.argv[1]), files.Files(100)
    compiled = compiler.compile_config(config, host.read_node(), own, (), staging.device_numbers(config))
    assert not compiled.warnings, compiled.warnings
    if sys.argv[2:]:
        tree, task = inside.Tree(inside.Volume(Path("/tmp/root"))), SimpleNamespace(line=print, warn=print)
        await inside.personalise(tree, task, template=sys.argv[2])
        await inside.set_up(tree, config, task, has_apparmor=True)
    host.reserve_ids(config.id_map)
    await cards.create(AsyncMock(), 100, "net0", config.cards["net0"], print)
    texts = {own.config: compiled.config, own.seccomp: compiled.seccomp, own.hook: compiled.hook, own.log: ""}
    for path, text in texts.items():
        own.write(path, text)
    root = SimpleNamespace(path=Path("/tmp/root"), shifted=False)
    async with staging.staged(own.stage, config, {"rootfs": root}):
        join = 'echo 0 >/sys/fs/cgroup/unit/cgroup.procs; exec "$@" </dev/null >/dev/null 2>&1'
        monitor = subprocess.Popen(["sh", "-c", join, "sh", *unit.start_command(own, config)])
        while not log.has_started(own.log.read_text(errors="replace")):
            assert monitor.poll() is None, log.reason(own.log.read_text(errors="replace"))
            await asyncio.sleep(0.2)

asyncio.run(boot())
"""


@pytest.mark.timeout(900)
def test_limits_apparmor_and_vlans_confine_a_container(real_kernel: Vm) -> None:
    def inside(script: str) -> tuple[int, str]:
        done = real_kernel.run("lxc-attach", "-n", "100", "--", "sh", "-c", script, check=False)
        return done.returncode, (done.stdout + done.stderr).strip()

    template = base64.b64encode(templates.busybox().read_bytes()).decode()
    real_kernel.shell(PREPARE + "base64 -d | tar -xz -C /tmp/root", input=template, timeout_s=300)
    real_kernel.python(BOOT, CONFIG, timeout_s=600)
    pid = real_kernel.shell("lxc-info -n 100 -p -H").strip()
    profile, status = (real_kernel.shell(f"cat /proc/{pid}/{file}") for file in ("attr/current", "status"))
    assert profile.startswith("lxc-100_") and "(enforce)" in profile
    assert "Seccomp:\t2" in status
    assert "ermission denied" in inside("mount -t ramfs none /mnt")[1]  # only the profile forbids it
    assert inside("mount -t tmpfs none /mnt") == (0, "")
    assert "not permitted" in inside("echo x >/dev/kmsg")[1]

    assert inside("grep MemTotal /proc/meminfo")[1].split()[1] == str(48 << 10)
    assert inside("echo max >/sys/fs/cgroup/memory.max")[0] != 0
    assert inside("dd if=/dev/zero of=/dev/null bs=64M count=1; exit $?")[0] == 128 + 9
    assert real_kernel.shell("cat /sys/fs/cgroup/unit/payload/cpu.max") == "90000 100000\n"

    (port,) = json.loads(real_kernel.shell("bridge -json vlan show dev veth100i0"))
    assert {vlan["vlan"]: "PVID" in vlan.get("flags", ()) for vlan in port["vlans"]} == {20: True, 30: False}
    assert "rate 8Mbit" in real_kernel.shell("tc qdisc show dev veth100i0")
    real_kernel.shell("lxc-stop -n 100 --kill")


@pytest.fixture
def with_debian(tmp_path: Path) -> Iterator[Vm]:
    """A machine like ``real_kernel``, with Debian's template on a disk. Emulated, it would unpack slowly."""
    (tree := tmp_path / "tree").mkdir()
    subprocess.run(["tar", "-xf", published_debian.template(), "--numeric-owner", "-C", tree], check=True)
    rootfs.write_disk(tree, tmp_path / "disk", 256 << 20)
    drive = ("-drive", f"file={tmp_path}/disk,format=raw,if=virtio,cache=unsafe")
    clock = (
        "-icount",
        "shift=1",
    )  # it counts instructions, so a busy host lets none of systemd's timeouts expire
    with Vm(kernel_image(zfs=False), tmp_path, options=(*drive, *clock), boot_s=600) as machine:
        machine.shell(
            PREPARE + "mount /dev/vdc /tmp/root; ip address add 192.0.2.1/24 dev vmbr0", timeout_s=300
        )
        yield machine


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("more", ["unprivileged: 1"], ids=["default"])
def test_debians_template_comes_up_healthy_under_apparmor(with_debian: Vm, more: str) -> None:
    def inside(script: str) -> str:
        done = with_debian.run(
            "lxc-attach", "-n", "100", "--", "sh", "-c", script, check=False, timeout_s=900
        )
        return (done.stdout + done.stderr).strip()

    config = f"rootfs: local:100/vm-100-disk-0.raw\nnet0: name=eth0,bridge=vmbr0,ip=192.0.2.7/24\n{more}\n"
    assert with_debian.python(BOOT, config, "debian.tar", timeout_s=600) == ""
    inside("until [ -S /run/systemd/private ]; do sleep 2; done; systemctl is-system-running --wait")
    assert inside("systemctl is-system-running; systemctl --failed --no-legend") == "running"
    assert "(enforce)" in with_debian.shell("cat /proc/$(lxc-info -n 100 -p -H)/attr/current")
    inside("/usr/lib/systemd/systemd-networkd-wait-online --ipv4 --timeout 600")
    assert inside("ping -c 1 -w 60 192.0.2.1 >/dev/null && hostname -I") == "192.0.2.7"
    assert inside("findmnt -no FSTYPE /tmp; mount -t tmpfs none /mnt") == "tmpfs"
    assert (inside("mount -t ramfs none /srv") == "") == ("nesting" in more)
