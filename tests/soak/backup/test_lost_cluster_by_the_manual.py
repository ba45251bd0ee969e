"""Destroys both servers of the tutorial, and follows docs/lost-cluster.md on a fresh one."""

from collections.abc import Callable

import lab_tutorial
import pytest
from lab_cluster import Cluster, address
from lab_terminal import converse
from manual import ROOT, commands, missing_line

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(2400)
KEY, WAIT_S = "/root/cluster.key", 600


def follow(site: Cluster, node: str, *beginnings: str) -> None:
    """Runs the page's commands that begin like this."""
    shown = [each for each in commands(ROOT / "docs/lost-cluster.md") if each.node in ("n1", "new")]
    for beginning in beginnings:
        (example,) = (each for each in shown if each.text.startswith(beginning))
        dialogue = [("(yes/no)? ", "yes")] if "restore" in beginning else []
        status, screen = converse(site.lab, node, example.text, dialogue, WAIT_S)
        assert status == 0 and not missing_line(example.output, screen.splitlines()), screen


def wait(site: Cluster, node: str, script: str) -> None:
    site.until(node, f"{script} || ! sleep 3", WAIT_S)


def in_vm(site: Cluster, node: str, script: str) -> str:
    wait(site, node, "qm guest cmd 100 ping")
    return site.run_ok(node, "qm", "guest", "exec", "100", "--", "sh", "-c", script)


def build_the_tutorials_cluster(site: Cluster) -> None:
    chapters = lab_tutorial.chapters()
    for number in (2, 3, 4, 5, 6):
        if number == 5:
            lab_tutorial.offer_the_labs_guest_as_debian(site)
        for example in chapters[number]:
            if not example.text.startswith(lab_tutorial.LOOKING):
                lab_tutorial.run(site.lab, example)


def prepare(site: Cluster) -> None:
    repository = ("--repository", "/mnt/shared/restic", "--shared", "1", "--password", "grüne Äpfel")
    site.run_ok("n1", "pvesm", "add", "restic", "offsite", *repository)
    site.run_ok("n1", "pveum", "user", "add", "anna@pve", "--password", "her password")
    site.run_ok("n1", "pveum", "acl", "modify", "/vms/100", "--users", "anna@pve", "--roles", "PVEVMUser")
    in_vm(site, "n1", "echo before-the-fire | dd of=/dev/sda bs=1M seek=512 conv=fsync")
    follow(site, "n1", "vzdump", "pvecm settings key")
    for node in ("n3", "n4"):
        site.run_ok(node, "tee", KEY, input=site.run_ok("n1", "cat", KEY))


def lose_both_and_restore(site: Cluster) -> None:
    paths = ("/access/acl", "/access/users")
    before = [site.get("n1", path) for path in paths], site.run_ok("n1", "cat", "/etc/pve/jobs.cfg")
    assert "settings 1" in before[1]
    site.lab.cut("n1")
    refusal = site.fails("n3", "pvecm", "settings", "restore", KEY, "--from", "n1", "--yes")
    assert "'n2' still answers" in refusal and "offsite" not in site.run_ok("n3", "pvesm", "status")
    site.lab.cut("n2")
    follow(site, "n3", "pvecm settings restore")
    assert ([site.get("n3", path) for path in paths], site.run_ok("n3", "cat", "/etc/pve/jobs.cfg")) == before
    site.run_ok(
        "n3", "pvesh", "create", "/access/ticket", "--username", "anna@pve", "--password", "her password"
    )
    assert "are paused" in site.run("n3", "pvenode", "problems").stdout
    assert site.status("n3", 100) == "stopped" and site.get("n3", "/cluster/ha/resources") == []


def join_a_second_server_and_release(site: Cluster) -> None:
    dialogue = [("(yes/no)? ", "yes"), ("password", site.lab.password)]
    status, screen = converse(site.lab, "n4", f"pvecm add {address(site.lab, 'n3', 0)}", dialogue, WAIT_S)
    assert status == 0, screen
    site.settled(("n3", "n4"), WAIT_S)
    site.run_ok("n4", "pvecm", "settings", "restore", KEY, "--from", "n2", "--yes")
    follow(site, "n3", "pvecm settings release")
    wait(site, "n3", "ha-manager status | grep -q 'vm:100 (n3, started)'")
    assert "before-the-fire" in in_vm(site, "n3", "dd if=/dev/sda bs=1M skip=512 count=1 | head -c 15")
    wait(site, "n3", "pvesr run 100-0")
    assert "n4" in site.run_ok("n3", "pvesr", "copies", "100")
    assert "pvecm settings" not in site.run("n3", "pvenode", "problems").stdout


STEPS = (build_the_tutorials_cluster, prepare, lose_both_and_restore, join_a_second_server_and_release)


def test_a_fresh_server_gets_everything_back_from_restic(make_lab: Callable[..., Lab]) -> None:
    site = Cluster(make_lab(Plan(4, plain=1)))
    for step in STEPS:
        step(site)
