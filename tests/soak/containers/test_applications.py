"""Runs OCI images of PostgreSQL and nginx on Debian's kernel with AppArmor (``applications_walk.py``)."""

from __future__ import annotations

import tarfile
from pathlib import Path

import pytest
from lab_cluster import SCRIPTS
from lab_fixtures import kernel_image
from lab_tools import applications
from lab_tools.vm import PYTHON, Vm, add_test_helpers

# The machine's first process is a shell. So systemd gets namespaces of its own, and starts only D-Bus.
START_SYSTEMD = """
mkdir -p /opt/tests; tar -xf /dev/vdc -C /opt/tests
modprobe -a bridge veth fuse loop nbd
mount -t securityfs securityfs /sys/kernel/security
mount -t cgroup2 cgroup2 /sys/fs/cgroup
echo +cpu +cpuset +io +memory +pids >/sys/fs/cgroup/cgroup.subtree_control
mkdir /sys/fs/cgroup/node
printf '[Unit]\nDescription=Nothing\n' >/etc/systemd/system/sysinit.target
rm -rf /usr/lib/systemd/system-generators
for folder in /etc /usr/lib; do rm -rf "$folder"/systemd/system/*.target.wants; done
mkdir -p /etc/systemd/system/lxcfs.service.d
printf '[Unit]\nConditionVirtualization=\n' >/etc/systemd/system/lxcfs.service.d/test.conf
container=other unshare --pid --fork --mount-proc sh -exc '
    echo 0 >/sys/fs/cgroup/node/cgroup.procs
    umount /sys/fs/cgroup
    mount --make-rshared /
    exec unshare --cgroup /usr/lib/systemd/systemd --unit=dbus.service --log-target=console --show-status=0
' </dev/null >/dev/console 2>&1 &
until test -S /run/dbus/system_bus_socket; do kill -0 $!; sleep 2; done
head -1 /sys/fs/cgroup/node/init.scope/cgroup.procs
"""


@pytest.mark.timeout(7200)
def test_a_database_keeps_every_committed_row_and_a_web_server_its_site(tmp_path: Path) -> None:
    kernel = kernel_image(zfs=False)
    with tarfile.open(disk := tmp_path / "files.tar", "w") as tar:
        add_test_helpers(tar)
        tar.add(SCRIPTS / "applications_walk.py", "walk.py")
        tar.add(applications.images(), "images")
    with Vm(kernel, tmp_path, 4096, ("-drive", f"file={disk},format=raw,if=virtio")) as machine:
        pid = machine.shell(START_SYSTEMD, timeout_s=600).strip()
        walk = (
            f"nsenter -t {pid} --pid --mount --cgroup {PYTHON} /opt/tests/walk.py /opt/tests/images apparmor"
        )
        output = machine.shell(f"{walk} 2>&1 | tee /dev/console", timeout_s=6000)
        assert output.endswith(" done\n"), output
        assert not [line for line in machine.shell("dmesg").splitlines() if 'apparmor="DENIED"' in line]
