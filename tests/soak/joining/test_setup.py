"""Runs ``pvenode setup`` on real nodes. They have no disks; test_server_readme.py covers the storage."""

from __future__ import annotations

import json

import pytest
from lab_terminal import CTRL_C, converse

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(900)
PASSWORD = "sésame: ouvre-toi"


def test_one_node_is_set_up_at_a_terminal_and_one_joins_from_a_file(make_lab) -> None:
    lab: Lab = make_lab(Plan(2))

    def run(node: str, *argv: str, input: str | None = None) -> str:
        result = lab.exec(node, argv, input=input, timeout_s=300, check=True)
        print(f"{node}# {' '.join(argv)}\n{result.stdout}{result.stderr}")
        return result.stdout

    run("n1", "passwd", "--lock", "root")
    run("n1", "qm", "create", "100", "--memory", "32")
    assert "Root has no password" in run("n1", "pvenode", "problems")
    password = [("Root's new password", PASSWORD), ("again: ", PASSWORD)]
    status, screen = converse(lab, "n1", "pvenode setup", [*password, ("Name of this server", CTRL_C)])
    assert status == 130 and "nothing was changed" in screen
    assert run("n1", "passwd", "--status", "root").split()[1] == "L"

    dialogue = [
        *password,
        ("Name of this server", "alpha.example.com"),
        ("Name of this server", "alpha"),
        ("Cluster (", "create"),
        ("Name of the cluster", ""),
        ("Send problems to", "ntfy"),
        ("Topic", ""),
        ("Server [", "http://127.0.0.1:9"),
        ("Token", ""),
        ("Heartbeat URL", ""),
        ("Carry it out", "yes"),
    ]
    status, screen = converse(lab, "n1", "pvenode setup", dialogue)
    assert status == 0 and "its test failed" in screen and PASSWORD not in screen
    assert run("n1", "ls", "/etc/pve/nodes/alpha/qemu-server").split() == ["100.conf"]
    assert "Root has no password" not in run("n1", "pvenode", "problems")
    assert converse(lab, "n1", "pvenode setup", [])[1].endswith("There is nothing to do.\n")

    first = json.loads(run("n1", "pvesh", "get", "/cluster/config/join", "--output-format", "json"))[
        "nodelist"
    ][0]
    answers = (
        f'name = "beta"\n[cluster]\njoin = "{first["ring0_addr"]}"\npassword = "{PASSWORD}"\n'
        f'fingerprint = "{first["pve_fp"]}"\n'
    )
    run("n2", "sh", "-c", "echo 127.0.0.1 localhost > /etc/hosts")
    assert "Map beta to" in run("n2", "pvenode", "setup", "--answers", "-", input=answers)
    assert "beta" in run("n1", "pvecm", "nodes")
    assert "nothing to do" in run("n2", "pvenode", "setup", "--answers", "-", input=answers)
    refused = lab.exec("n2", ["pvenode", "setup", "--answers", "-"], input='name = "gamma"')
    assert refused.returncode == 255 and "does not rename it" in refused.stderr
