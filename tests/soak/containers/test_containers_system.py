"""A system container has what scripts expect, keeps its files' attributes, and says which changes wait."""

from __future__ import annotations

import published_debian
import pytest
from lab_cluster import Cluster
from lab_containers import NODE, created
from lab_tools.vm import PYTHON

from kvorum.devtools.lab import templates

pytestmark = pytest.mark.timeout(1200)
COMPLETE = (
    "systemctl restart sshd; systemctl is-active cron; ls /usr/bin/wget /etc/ssh/sshd_config >/dev/null"
)


@pytest.mark.parametrize("has_mirror", [True, False])
def test_a_standard_template_is_complete_after_its_first_start(cluster: Cluster, has_mirror: bool) -> None:
    with created(cluster, published_debian.template(), gib=1) as debian:
        if not has_mirror:
            debian.pct("mount")
            root = f"/var/lib/lxc/{debian.vmid}/rootfs"
            cluster.run_ok(NODE, "mv", f"{root}/usr/share/kvorum-lab", f"{root}/opt")
            debian.pct("unmount")
        said = cluster.run_ok(NODE, "sh", "-c", f"pct start {debian.vmid} 2>&1", timeout_s=600)
        assert ("could not install" in said) == (not has_mirror) and "not finished" not in said
        if not has_mirror:
            debian.sh("mv /opt/kvorum-lab /usr/share")
            cluster.run_ok(NODE, *said.split("run '")[1].split("'")[0].split(), timeout_s=600)
        assert debian.sh(COMPLETE) == "active"
        assert debian.sh("systemctl is-system-running --wait; ss -Hlntu sport = 53") == "running"
        assert debian.sh("find /etc /usr/local -name 'kvorum-standard*'") == ""


def test_a_privileged_containers_attributes_return_from_a_backup(cluster: Cluster) -> None:
    with created(cluster, templates.busybox(), "--unprivileged", "0", "--start", "1", gib=0.05) as box:

        def call(function: str, more: str = "") -> str:
            code = (
                f"import os; print(os.{function}('/proc/{box.pid}/root/mnt', 'trusted.overlay.opaque'{more}))"
            )
            return cluster.run_ok(NODE, PYTHON, "-c", code).strip()

        call("setxattr", ", b'y'")
        cluster.run_ok(NODE, "chattr", "+i", f"/proc/{box.pid}/root/etc/group")
        said = cluster.run_ok(NODE, "sh", "-c", f"vzdump {box.vmid} --storage local 2>&1")
        assert "'/etc/group' lack the flag" in said
        archive = cluster.get(NODE, f"/nodes/{NODE}/storage/local/content")
        (volume,) = (row["volid"] for row in archive if f"lxc-{box.vmid}-" in row["volid"])
        box.pct("stop")
        box.pct("restore", volume, "--force", "1", "--start", "1")
        cluster.run_ok(NODE, "pvesm", "free", volume)
        assert call("getxattr") == "b'y'"


def test_what_has_no_effect_yet_says_so(cluster: Cluster) -> None:
    with created(cluster, templates.busybox(), "--mp0", "local:0.05,mp=/a", gib=0.05) as box:
        remedy = box.fails("snapshot", "first").split("and run: ")[1].splitlines()[0]
        cluster.run_ok(NODE, "sh", "-c", remedy)
        box.pct("set", "--mp1", "local:0.05,mp=/b,format=qcow2")
        box.pct("snapshot", "first")
        assert "format" not in box.pct("config")
        cluster.run_ok(NODE, "sh", "-c", f"echo lxc.cap.drop: mknod >>{box.file}")
        assert "belong to the snapshot 'first'" in cluster.run_ok(
            NODE, "sh", "-c", f"pct start {box.vmid} 2>&1"
        )
        done = cluster.run(NODE, "pct", "set", box.vmid, "--delete", "mp0", "--onboot", "0")
        assert (done.returncode, done.stdout) == (0, "") and "the change of mp0 is pending" in done.stderr
