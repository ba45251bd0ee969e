"""Tests updates and the forwarding of root's mail on a real node, with Debian's mail servers."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from dummy_packages import Package, Repository, source_line
from lab_cluster import Cluster

from kvorum.devtools.lab import Lab, rootfs
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(900)
RESTARTS = """echo "before the restart"
systemctl restart pve-cluster.service; systemctl restart pvedaemon.service; systemctl restart pveproxy.service
echo "after the restart"
"""
REPLACES_QEMU = "cd /usr/bin; cp -p qemu-system-x86_64 qemu.new; mv qemu.new qemu-system-x86_64"


class Node(Cluster):
    """The lab's only node, with a repository in the shared folder."""

    def sh(self, script: str) -> str:
        return self.run_ok("n1", "sh", "-ec", script, timeout_s=300)

    def offer(self, *packages: Package) -> None:
        """Install version 1 of each package if it is missing, and offer the given versions."""
        repository = Repository(self.lab.places.shared / "repository")
        repository.publish(*packages)
        for package in packages:
            old = Package(package.name, "1").build(self.lab.places.shared)
            self.sh(f"dpkg -s {package.name} || dpkg -i /mnt/shared/{old.name}")
        self.sh(f"echo '{source_line('/mnt/shared/repository')}' > /etc/apt/sources.list; pveupdate")

    def updates(self) -> Any:
        return self.get("n1", "/kvorum/nodes/n1/updates")

    def problems(self) -> str:
        return self.run("n1", "pvenode", "problems").stdout


@pytest.fixture(scope="module")
def node(make_module_lab: Callable[..., Lab]) -> Node:
    return Node(make_module_lab(Plan(1)))


def test_an_update_that_restarts_the_daemons_has_one_log_and_its_true_result(node: Node) -> None:
    node.sh("qm create 100 --memory 32 --vga none; qm start 100")
    node.offer(Package("restarts", "2", postinst=RESTARTS + REPLACES_QEMU))
    assert "nothing was installed" in node.fails("n1", "pveupgrade")
    output = node.run_ok("n1", "pveupgrade", input="y\n")
    assert "restarts  1 -> 2" in output and output.endswith("installed 1 update\n")
    assert output.count("before the restart") == output.count("after the restart") == 1
    status = node.updates()
    assert (status["installation"]["status"], status["old-qemu"]) == ("ok", [100])
    task: Any = node.get("n1", f"/nodes/n1/tasks/{status['installation']['upid']}/status")
    assert task["exitstatus"] == "OK" and "[update-old-qemu]" in node.problems()
    node.sh("qm stop 100; qm start 100")
    assert node.updates()["old-qemu"] == []
    node.sh("qm stop 100")


def test_a_failure_after_a_killed_daemon_names_the_package(node: Node) -> None:
    kills = "systemctl kill --kill-whom=main -s KILL pvedaemon; test -e /run/mended"
    node.offer(Package("fails", "2", postinst=kills))
    assert "package 'fails' failed to install" in node.fails("n1", "pvenode", "updates", "install")
    assert "[update-failed]" in node.problems()
    node.sh("touch /run/mended; pvenode updates install")
    assert "[update-failed]" not in node.problems()


def test_a_power_cut_is_reported_and_repaired(node: Node) -> None:
    node.offer(Package("cut", "2", postinst="test -e /root/began || { touch /root/began; sync; sleep 600; }"))
    with node.following("n1", "pvenode", "updates", "install"):
        node.until("n1", "test -e /root/began", 120)
        assert "kvorum-updates.service" in node.sh("cat /proc/$(pgrep -x dpkg)/cgroup")
        node.lab.cut("n1")
    node.lab.power("n1")
    node.until("n1", "pvenode updates status | grep -q 'was cut off'", 120)
    assert "dpkg --configure -a" in node.sh("pvenode updates install")
    assert node.sh("dpkg --audit; dpkg-query -W cut") == "cut\t2\n"


def test_a_shutdown_waits_for_dpkg(node: Node) -> None:
    node.offer(Package("waits", "2", postinst="touch /run/waits; until test -e /run/go; do sleep 0.1; done"))
    with node.following("n1", "pvenode", "updates", "install") as command:
        node.until("n1", "test -e /run/waits", 120)
        node.sh("systemctl stop --no-block kvorum-updates")
        node.until("n1", "systemctl is-active kvorum-updates | grep -q deactivating")
        node.sh("touch /run/go")
        assert command.end() == 0, command.text


def download(node: Node, package: str, folder: Path) -> str:
    """Download a package of Debian and what the node lacks for it. Returns their folder on the node."""
    archives = node.lab.places.shared / package
    for path in (archives / "partial", folder / "lists/partial", folder / "empty"):
        path.mkdir(parents=True, exist_ok=True)
    (folder / "status").write_text(node.sh("cat /var/lib/dpkg/status"))
    mirror = os.environ.get("KVORUM_DEBIAN_MIRROR") or rootfs.MIRROR
    (folder / "sources.list").write_text(f"{rootfs.sources(mirror)[0]}\n")
    settings = {
        "Dir::State": folder, "Dir::State::lists": folder / "lists", "Dir::State::status": folder / "status",
        "Dir::Cache": folder, "Dir::Cache::archives": archives,
        "Dir::Etc::sourcelist": folder / "sources.list",
        "Dir::Etc::sourceparts": folder / "empty", "Acquire::Languages": "none", "APT::Sandbox::User": "root",
    }  # fmt: skip
    apt = ["apt-get", "-qq", *(f"-o{key}={value}" for key, value in settings.items())]
    subprocess.run([*apt, "update"], check=True)
    subprocess.run([*apt, "install", "--download-only", "--no-install-recommends", package], check=True)
    return f"/mnt/shared/{package}"


@pytest.mark.parametrize("server", ["exim4-daemon-light", "postfix"])
def test_roots_mail_reaches_a_target_once(
    node: Node, server: str, tmp_path_factory: pytest.TempPathFactory
) -> None:
    debs = download(node, server, tmp_path_factory.getbasetemp() / "debian")
    node.sh(
        "echo 'postfix postfix/main_mailer_type select Local only' | debconf-set-selections; "
        f"rm -f /usr/sbin/policy-rc.d; DEBIAN_FRONTEND=noninteractive apt-get install -y {debs}/*.deb; "
        f"systemctl start {'postfix' if server == 'postfix' else 'exim4'}; rm -f /var/mail/*"
    )
    node.sh(
        "id ada || { useradd -m ada; pvesh set /cluster/notifications/endpoints/sendmail/mail-to-root "
        "--mailto ada --mailto root@localhost --mailto nobody-here; }"
    )
    before = node.sh("cat /etc/aliases")
    assert "has arrived" in node.sh("pvenode mail enable")
    assert "enabled: 1" in node.sh("pvenode mail status")
    for subject in ("SMART error", "the end"):
        node.sh(f"printf 'Subject: {subject}\\n\\nDisk f\\303\\244llt aus\\n' | sendmail root")
        node.until("n1", f"grep -q '^Subject: {subject}' /var/mail/ada", 60)
    mailbox = node.sh("cat /var/mail/ada")
    # The copy to root@localhost and the bounce from nobody-here have both come back, and were not forwarded.
    assert mailbox.count("X-Kvorum-Type: system-mail") == mailbox.count("Mail to root on node n1")
    assert mailbox.count("Subject: SMART error") == 1 and "Disk fällt aus" in mailbox
    roots = node.sh("cat /var/mail/root /var/mail/mail 2>/dev/null || true")
    assert roots.count("Subject: SMART error") >= 3
    node.sh("pvenode mail disable")
    assert node.sh("cat /etc/aliases") == before


def test_the_removal_of_the_package_ends_the_forwarding(node: Node) -> None:
    node.sh("pvenode mail enable || { journalctl -n 40 >&2; false; }; dpkg --remove kvorum")
    assert "kvorum-mail" not in node.sh("cat /etc/aliases")
