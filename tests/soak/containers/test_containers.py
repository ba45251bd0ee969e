"""Tests that containers run on a lab node. test_containers_kernel.py has what needs a kernel of its own."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from lab_cluster import Cluster, address
from lab_containers import GATEWAY, NODE, Container, created, offered, reserved
from lab_http import session
from lab_tools.vm import PYTHON

from kvorum.devtools.lab import templates

pytestmark = pytest.mark.timeout(600)
REAL = sorted((Path(__file__).parents[4] / "shared/files/lxc").glob("*.conf"))
BOOTED = "systemctl is-system-running 2>&1 | grep -q -e running -e degraded"


@pytest.fixture
def busybox(cluster: Cluster) -> Iterator[Container]:
    with created(cluster, templates.busybox(), gib=0.05) as container:
        yield container


def test_debian_boots_answers_runs_a_command_and_outlives_pvedaemon(cluster: Cluster) -> None:
    with created(cluster, templates.debian(), "--hostname", "web", "--start", "1") as debian:
        debian.until(BOOTED)
        assert debian.sh("systemctl --failed --no-legend; uname -n; stat -c %U /etc") == "web\nroot"
        assert debian.answers()
        done = cluster.run(
            NODE, "pct", "exec", debian.vmid, "sh", "-c", "cat; echo no >&2; exit 7", input="yes"
        )
        assert (done.stdout, done.stderr, done.returncode) == ("yes", "no\n", 7)
        attach = ("env", "WORD=passed", "lxc-attach", "-n", debian.vmid, "--", "printenv", "WORD")
        assert cluster.run_ok(NODE, *attach) == "passed\n"
        cards = cluster.get(NODE, f"/nodes/{NODE}/lxc/{debian.vmid}/interfaces")
        assert {card["name"]: card["inet"] for card in cards}["eth0"] == f"{debian.address}/24"
        asyncio.run(_terminal_shows(debian, "\n", b"web login:"))

        pid = debian.pid
        assert cluster.run_ok(NODE, "stat", "-c", "%u", f"/proc/{pid}") == "100000\n"
        cluster.run_ok(NODE, "systemctl", "restart", "pvedaemon")
        assert debian.pid == pid
        assert [debian.vmid, "running", "web"] in map(
            str.split, cluster.run_ok(NODE, "pct", "list").splitlines()
        )
        debian.pct("shutdown")
        assert debian.traces() == []


async def _terminal_shows(container: Container, typed: str, wanted: bytes) -> None:
    lab = container.cluster.lab
    base = f"https://{address(lab, NODE, 0)}:8006/api2/json"
    async with asyncio.timeout(120), session(lab) as client:
        form = {"username": "root@pam", "password": lab.password}
        async with client.post(f"{base}/access/ticket", data=form) as response:
            login = (await response.json())["data"]
        cookie, token = f"PVEAuthCookie={login['ticket']}", login["CSRFPreventionToken"]
        headers, path = {"Cookie": cookie, "CSRFPreventionToken": token}, f"{base}/nodes/{NODE}/lxc"
        async with client.post(f"{path}/{container.vmid}/termproxy", headers=headers) as response:
            offer = (await response.json())["data"]
        params = {"port": str(offer["port"]), "vncticket": offer["ticket"]}
        async with client.ws_connect(
            f"{path}/{container.vmid}/vncwebsocket", headers=headers, params=params, protocols=("binary",)
        ) as terminal:
            await terminal.send_str(f"root@pam:{offer['ticket']}\n")
            assert await terminal.receive_bytes() == b"OK"
            received = await terminal.receive_bytes()  # LXC discards input before its first output
            await terminal.send_str(f"1:80:24:0:{len(typed)}:{typed}")
            while wanted not in received:
                received += await terminal.receive_bytes()


def test_mounts_devices_and_cards_hold_through_a_reboot_from_inside(
    cluster: Cluster, busybox: Container
) -> None:
    folder = f"/srv/{busybox.vmid}"
    cluster.run_ok(NODE, "sh", "-c", f"mkdir -p {folder}; touch {folder}/f; chown -R 1000:1000 {folder}")
    busybox.pct(
        *("set", "--mp0", f"{folder},mp=/plain,ro=1", "--mp1", f"{folder},mp=/same ids,idmap=passthrough"),
        *("--mp2", f"{folder},mp=/web,idmap=u:33:1000:1", "--dev0", "/dev/net/tun,gid=44"),
    )
    busybox.pct("start")
    busybox.pct("set", "--net1", "name=eth1,bridge=vmbr0,ip=198.18.99.1/24,mtu=1400")
    look = (
        'stat -c %u /plain/f "/same ids/f" /web/f; stat -c %g:%t /dev/net/tun; cat /sys/class/net/eth1/mtu; '
        "touch /plain/g 2>/dev/null || echo read-only"
    )
    expected = ["65534", "1000", "33", "44:a", "1400", "read-only"]
    assert busybox.sh(look).split() == expected

    busybox.until("ip address show eth0 | grep -q inet.198 && touch /dev/before-the-reboot")
    cluster.run(NODE, "pct", "exec", busybox.vmid, "reboot")  # the reboot may kill the command
    busybox.until("test ! -e /dev/before-the-reboot && ip address show eth1 | grep -q 198.18.99.1")
    assert busybox.sh(look).split() == expected
    assert busybox.answers()

    busybox.pct("suspend")
    assert "is paused" in busybox.fails("exec", "true")
    busybox.pct("stop")
    assert busybox.traces() == []


def test_a_failed_start_says_why_and_leaves_nothing(cluster: Cluster, busybox: Container) -> None:
    text = cluster.run_ok(NODE, "cat", busybox.file)
    line = f"line {len(text.splitlines()) + 1}"
    cluster.run_ok(NODE, "ln", "-sfn", "/srv", "/tmp/link")
    for added, reason in {
        "lxc.tty.max: many": f"{line}: lxc.tty.max can't have the value 'many'",
        "lxc.mount.entry: /dev/x dev/x none bind,create=file": f"{line}: lxc.mount.entry can't mount",
        "entrypoint: /nothing": 'did not start: No such file or directory - Failed to exec "/nothing"',
        "mp0: /tmp/link,mp=/mnt": "mp0: '/tmp/link' is a symbolic link",
        "mp0: /srv,mp=/sbin/init/x": "mp0: '/sbin/init' is a symbolic link inside the container",
    }.items():
        cluster.run_ok(NODE, "tee", busybox.file, input=f"{text}{added}\n")
        assert reason in busybox.fails("start")
        assert busybox.traces() == []


@pytest.mark.skipif(not REAL, reason="the real configurations in ../shared are missing")
def test_lxc_reads_what_real_configurations_compile_to(cluster: Cluster) -> None:
    script = """
import json, subprocess, sys, tempfile
from pathlib import Path
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.container.lxc import compiler, files, limits

node = limits.Node(frozenset(limits.FILES), (0, 1), True)
with tempfile.TemporaryDirectory() as folder:
    own = files.Files(100, Path(folder))
    for name, text in json.load(sys.stdin).items():
        config = ContainerConfig.parse(100, text, name)
        devices = dict.fromkeys(config.devices, "c 1:3")
        own.write(own.config, compiler.compile_config(config, node, own, (0,), devices).config)
        read = subprocess.check_output(["lxc-info", "-P", folder, "-n", "100", "-c", "lxc.uts.name"])
        assert read.decode().split()[-1] == config.hostname, (name, read)
"""
    texts = json.dumps({path.name: path.read_text() for path in REAL})
    cluster.run_ok(NODE, PYTHON, "-c", script, input=texts)


def test_a_crash_is_reported_also_if_pvedaemon_was_away(cluster: Cluster, busybox: Container) -> None:
    def reports() -> int:
        rows = cluster.get(NODE, "/cluster/log")
        return sum(row["msg"].startswith(f"CT {busybox.vmid} has crashed") for row in rows)

    kill = "kill -9 $(cat /run/kvorum-lxc/{}/{}.pid)".format
    away = (
        "systemctl stop pvedaemon; {}; while lxc-info -n {} -s | grep -q RUNN; do sleep .1; done; {}".format
    )
    back = "systemctl start pvedaemon"
    ends = {
        f"lxc-stop -n {busybox.vmid}": 0,
        f"systemctl stop pve-container-{busybox.vmid}": 0,
        kill(busybox.vmid, "init"): 1,
        kill(busybox.vmid, "monitor"): 2,
        away(kill(busybox.vmid, "init"), busybox.vmid, back): 3,
    }
    for script, count in ends.items():
        busybox.pct("start")
        busybox.until("pidof sh | grep -q .....")
        cluster.run_ok(NODE, "sh", "-c", script)
        busybox.until_stopped()
        assert (reports(), busybox.traces()) == (count, [])

    busybox.pct("start")
    busybox.until("pidof sh | grep -q ..... && touch /dev/before-the-reboot")
    cluster.run_ok(NODE, "sh", "-c", away(f"pct exec {busybox.vmid} reboot", busybox.vmid, back))
    busybox.until("test ! -e /dev/before-the-reboot")


def test_an_application_runs_with_its_variables_and_a_leased_address(
    cluster: Cluster, busybox: Container
) -> None:
    with created(cluster, templates.busybox(), "--unprivileged", "0", "--start", "1", gib=0.05) as server:
        leases = "start 198.18.12.121\nend 198.18.12.121\ninterface eth0\nlease_file /tmp/leases\n"
        options = f"option subnet 255.255.255.0\noption router {GATEWAY}"
        server.until("ip address show eth0 | grep -q inet.198")
        server.sh(f"echo '{leases}{options}' >/tmp/dhcp; udhcpd /tmp/dhcp >/dev/null 2>&1")
        application = """sh -c 'echo "$WORD" >/tmp/word; trap exit TERM; sleep 999 & wait'"""
        card = "name=eth0,bridge=vmbr0,ip=dhcp,host-managed=1"
        busybox.pct("set", "--entrypoint", application, "--env", "WORD=it's $1 %n", "--net0", card)
        busybox.pct("set", "--cmode", "shell", "--console", "0")
        busybox.pct("start")
        busybox.until(f"ip route | grep -q default.via.{GATEWAY}")
        assert "inet 198.18.12.121/24" in busybox.sh("ip address show eth0")
        assert busybox.sh("cat /tmp/word") == "it's $1 %n"
        asyncio.run(_terminal_shows(busybox, "echo $((6 * 7))\n", b"42"))
        busybox.pct("shutdown", "--timeout", "30")


@pytest.mark.timeout(1800)
def test_docker_runs_inside_with_nesting(cluster: Cluster) -> None:
    template = templates.debian(print, "docker.io", "docker-cli", "iptables")
    with created(cluster, template, "--features", "nesting=1", "--start", "1", gib=1) as container:
        container.until("docker info", 300)
        image = offered(cluster, templates.busybox()).replace("local:vztmpl", "/var/lib/vz/template/cache")
        cluster.run_ok(NODE, "sh", "-c", f"pct exec {container.vmid} docker import - small <{image}")
        assert container.sh("docker run --rm small sh -c 'echo $((6 * 7))'") == "42"


@pytest.mark.timeout(1800)
def test_ansibles_module_creates_starts_changes_and_removes_a_container(
    cluster: Cluster, tmp_path: Path
) -> None:
    ansible = _installed_ansible(tmp_path)
    container = reserved(cluster)
    login = {"api_host": address(cluster.lab, NODE, 0), "api_user": "root@pam", "validate_certs": False}
    common = {**login, "api_password": cluster.lab.password, "vmid": int(container.vmid), "timeout": 120}
    new = {
        "node": NODE,
        "hostname": "by-ansible",
        "ostemplate": offered(cluster, templates.busybox()),
        "disk_volume": {"storage": "local", "size": 1},
        "netif": {"net0": "name=eth0,bridge=vmbr0,ip=manual"},
    }

    def play(*steps: dict[str, object]) -> None:
        tasks = [{"community.proxmox.proxmox": common | step} for step in steps]
        book = tmp_path / "book.yml"
        book.write_text(json.dumps([{"hosts": "localhost", "gather_facts": False, "tasks": tasks}]))
        done = cluster.run("switch", *ansible, "playbook", str(book), timeout_s=600)
        assert done.returncode == 0, done.stdout + done.stderr

    try:
        change = {"node": NODE, "hostname": "by-ansible", "update": True, "memory": 100}
        play(new, {"state": "started"}, change, {"state": "restarted"})
        assert container.sh("uname -n") == "by-ansible"
        assert "memory: 100" in container.pct("config").splitlines()
        play({"state": "stopped"}, {"state": "absent"})
        assert container.vmid not in cluster.run_ok(NODE, "pct", "list")
    finally:
        cluster.run(NODE, "pct", "destroy", container.vmid, "--force", "1")


def _installed_ansible(folder: Path) -> list[str]:
    """Installs Ansible with only one of its hundred collections, and returns its command."""
    pip, quick = (sys.executable, "-m", "pip", "--quiet"), ("--no-deps", "--only-binary", ":all:")
    packages = ("ansible-core~=2.19.0", "jinja2", "markupsafe", "pyyaml", "resolvelib")
    subprocess.run([*pip, "install", *quick, "--no-compile", "--target", folder, *packages], check=True)
    subprocess.run([*pip, "download", *quick, "--dest", folder, "ansible~=12.0"], check=True)
    with zipfile.ZipFile(next(folder.glob("ansible-*.whl"))) as wheel:
        wheel.extractall(folder, [name for name in wheel.namelist() if "/community/proxmox/" in name])
    variables = (f"PYTHONPATH={folder}", f"ANSIBLE_HOME={folder}", "LC_ALL=C.UTF-8", "no_proxy=*")
    return ["env", *variables, sys.executable, "-m", "ansible"]
