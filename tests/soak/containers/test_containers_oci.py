"""Runs OCI images on a lab node, and compares what a program finds there with umoci and runc."""

from __future__ import annotations

import gzip
import json
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from image_servers import Json, entry, oci_archive, tar_of
from lab_cluster import Cluster
from lab_containers import GATEWAY, NODE, created

from kvorum.devtools.lab import templates

pytestmark = pytest.mark.timeout(600)
PROBE = r"""#!/bin/sh
say() { name=$1; shift; echo "$name:" $("$@" 2>&1); }
can() { (eval "$2") 2>/dev/null && echo "$1: yes" || echo "$1: no"; }
say arguments printf '[%s]' "$@"
say pid echo $$
say user id -u; say group id -g; say groups id -G
say folder pwd
say umask umask
tr '\0' '\n' </proc/1/environ | sed 's/^/$/; s/=/: /'
for path in /proc /sys /dev /dev/pts /dev/shm /dev/mqueue; do say "type of $path" stat -fc %t $path; done
for n in null zero full random urandom tty ptmx shm mqueue; do say $n stat -Lc '%A %t %T' /dev/$n; done
for name in fd stdin stdout stderr; do say $name readlink /dev/$name; done
say signals grep -E 'Sig(Blk|Ign)' /proc/self/status
say loopback cat /sys/class/net/lo/flags
say 'first port' cat /proc/sys/net/ipv4/ip_unprivileged_port_start
say 'ping groups' cat /proc/sys/net/ipv4/ping_group_range
can 'many files' 'test $(ulimit -n) -gt 1024'
can 'shared memory' 'echo >/dev/shm/x'
can 'new terminal' ': <>/dev/ptmx'
can 'own name' 'grep -qw $(hostname) /etc/hosts'
can 'terminal' 'test -t 1'
echo 'to stdout: yes' >>/dev/stdout; echo 'to stderr: yes' >>/dev/stderr
"""
WAIT = "trap exit TERM; sleep 999 & wait"
INTENDED = {
    "first port": "0", "ping groups": "0 65535", "many files": "yes", "own name": "yes", "$HOSTNAME": "probe",
    "terminal": "yes", "$TERM": "linux", "$container": "lxc",
}  # fmt: skip
"""Docker adds the first row to runc too. docs/reference/oci.md explains the second, and the groups."""


def image(folder: Path, process: Json, *layers: bytes) -> Path:
    own = tar_of(
        entry("etc/passwd", b"root:x:0:0::/root:/bin/sh\napp:x:70:71::/home/app:/bin/sh\n"),
        entry("etc/group", b"root:x:0:\napp:x:71:\naudio:x:29:other,app\n"),
        entry("bin/probe", PROBE.encode()), entry("sbin/.wh.init"),
        *(entry(name, uid=70, gid=71, mode=0o750) for name in ("data/", "config/", "config/old")),
    )  # fmt: skip
    (archive := folder / "probe.tar").write_bytes(
        oci_archive([gzip.decompress(templates.busybox().read_bytes()), own, *layers], process)
    )
    return archive


def test_the_image_s_user_gets_its_volumes_its_address_and_port_80(cluster: Cluster, tmp_path: Path) -> None:
    script = f"ip route >route; httpd -p 80 && touch /data/up; {WAIT}"
    archive = image(tmp_path, {"Cmd": ["sh", "-c", script], "User": "app", "WorkingDir": "/config/work"})
    with (
        created(cluster, templates.busybox(), "--start", "1", gib=0.05) as server,
        created(cluster, archive, "--mp0", "local:0.02,mp=/data", gib=0.05) as app,
    ):
        leases = f"start {app.address}\nend {app.address}\ninterface eth0\nlease_file /tmp/leases\n"
        server.until("ip address show eth0 | grep -q inet.198")
        server.sh(f"echo '{leases}option router {GATEWAY}' >/tmp/dhcp; udhcpd -a 1 /tmp/dhcp >/dev/null 2>&1")
        card = "name=eth0,bridge=vmbr0,ip=dhcp,host-managed=1"
        app.pct("set", "--mp1", "local:0.02,mp=/config", "--net0", card)
        assert "mp1: copying the files in /config to the new volume" in app.pct("start")
        app.until("test -e /data/up", 30)
        found = app.sh("for each in /data /config; do stat -c %u:%g:%a $each; ls -A $each; done")
        assert found.split() == ["70:71:750", "up", "70:71:750", "old", "work"]
        assert "default via" in app.sh("cat /config/work/route")
        app.pct("shutdown")
        server.pct("stop")
        app.pct("set", "--mp0", "local:0.02,mp=/data")
        assert "net0: no DHCP server has answered" in app.pct("start")
        app.until("test -e /data/up", 30)


def test_the_user_gets_its_groups_and_an_older_volume_stays_as_it_is(
    cluster: Cluster, tmp_path: Path
) -> None:
    setpriv = "/usr/bin/setpriv"
    files = (setpriv, *re.findall(r"/\S+", subprocess.check_output(["ldd", setpriv], text=True)))
    layer = tar_of(*(entry(name[1:], Path(name).read_bytes(), mode=0o755) for name in files))
    script = (
        "probe; grep ^Cap /proc/1/status; "
        "for each in /data /config; do echo $each: $(stat -c %u:%a $each; ls -A $each); done"
    )
    archive = image(tmp_path, {"Cmd": ["sh", "-c", script], "User": "app", "Env": ["a.b=1"]}, layer)
    with created(cluster, archive, gib=0.05) as app:
        app.pct("set", "--mp0", "local:0.02,mp=/data", "--mp1", "local:0.02,mp=/config")
        cluster.run_ok(NODE, "e2label", f"/var/lib/vz/images/{app.vmid}/vm-{app.vmid}-disk-1.raw", "")
        app.pct("start")
        found = facts(app.pct("logs", "--follow"))
    expected = {
        "user": "70", "groups": "71 29", "to stdout": "yes", "$a.b": "1", "CapPrm": "0" * 16,
        "CapInh": "0" * 16, "/data": "0:755 lost+found", "/config": "70:750 old",
    }  # fmt: skip
    assert {name: found.get(name) for name in expected} == expected, found


def under_runc(archive: Path) -> str:
    """Returns the output of an image that umoci has converted."""
    layout, bundle = archive.with_name("layout"), archive.with_name("bundle")
    for command in (
        ["skopeo", "copy", "--quiet", f"oci-archive:{archive}", f"oci:{layout}:probe"],
        ["umoci", "unpack", "--image", f"{layout}:probe", bundle],
    ):
        subprocess.run(command, check=True)
    config = json.loads((bundle / "config.json").read_text())
    config["process"]["terminal"] = False
    (bundle / "config.json").write_text(json.dumps(config))
    run = ["runc", "--root", archive.with_name("state"), "run", "--bundle", bundle, "kvorum-probe"]
    done = subprocess.run(run, input="", capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def facts(output: str) -> dict[str, str]:
    return {name: value.lstrip() for name, _, value in (line.partition(":") for line in output.splitlines())}


@pytest.mark.parametrize("user", ["root", "app", "app:audio", "5:6"])
def test_a_program_finds_what_it_finds_under_runc(cluster: Cluster, tmp_path: Path, user: str) -> None:
    process = {
        "Entrypoint": ["probe", "a b"], "Cmd": ["", "it's", '"$HOME" %n', "-x #y", "\\", ";", "ä"],
        "Env": ["A=x #y", "B='q'", "discovery.type=single-node", "EMPTY=", "LAST=blank "],
        "WorkingDir": "/not/there", "StopSignal": "SIGRTMAX-3", "User": user,
    }  # fmt: skip
    theirs = facts(under_runc(archive := image(tmp_path, process)))
    with created(cluster, archive, "--hostname", "probe", "--start", "1", gib=0.05) as app:
        ours = facts(app.pct("logs", "--follow"))
    assert ours == theirs | INTENDED | {"groups": theirs["group"]}


def test_a_shutdown_kills_only_a_program_that_cannot_get_its_signal(cluster: Cluster, tmp_path: Path) -> None:
    slow = "trap 'sleep 14; echo saved; exit' TERM; sleep 999 & wait"
    archive = image(tmp_path, {"Cmd": ["sh", "-c", "date >/written; exec sleep 999"]})
    with created(cluster, archive, "--start", "1", gib=0.05) as app:
        app.until("test -s /written")
        app.pct("shutdown")
        assert "crashed" not in cluster.run_ok(NODE, "pvesh", "get", "/cluster/log")
        app.pct("set", "--entrypoint", shlex.join(["sh", "-c", f"test -s /written || exit; sleep 4; {slow}"]))
        app.pct("start")
        app.pct("shutdown")  # before the handler is set
        assert app.pct("logs").endswith("saved\n")


@pytest.mark.parametrize("run_s", [0, 2])
def test_a_failed_program_with_onboot_is_restarted(cluster: Cluster, tmp_path: Path, run_s: int) -> None:
    script = f"echo >>/tries; [ $(wc -l </tries) = 3 ] || {{ sleep {run_s}; exit 1; }}; echo up; {WAIT}"
    with created(cluster, image(tmp_path, {"Cmd": ["sh", "-c", script]}), "--onboot", "1", gib=0.05) as app:
        cluster.run(NODE, "pct", "start", app.vmid)
        cluster.until(NODE, f"pct logs {app.vmid} | grep -q ^up", 120)


def test_the_log_has_a_failed_program_s_last_words_and_nothing_else_has(
    cluster: Cluster, tmp_path: Path
) -> None:
    script = f'[ -n "$WORD" ] || {{ seq 150000; echo set WORD$((6 * 7)); exit 1; }}; echo "$WORD"; {WAIT}'
    archive = image(tmp_path, {"Cmd": ["sh", "-c", script], "User": "app", "Env": ["PATH=/bin:/opt"]})
    with created(cluster, archive, gib=0.05) as app:
        cluster.run(NODE, "pct", "start", app.vmid)
        app.until_stopped()
        log = app.pct("logs")
        assert log.endswith("\n150000\nset WORD42\n") and 200_000 < len(log) <= 512 << 10
        others = (
            "journalctl -n 500; pvesh get /cluster/log; pvenode problems; grep -rh WORD /var/log/pve; true"
        )
        assert "WORD42" not in cluster.run_ok(NODE, "sh", "-c", others)
        app.pct("set", "--set-env", "WORD=hello")
        app.pct("start")
        cluster.until(NODE, f"pct logs {app.vmid} --lines 1 | grep -q hello", 60)
        assert app.pct("logs", "--lines", "3") == "set WORD42\n-- new start --\nhello\n"
        assert app.sh("id -u; echo $WORD $PATH") == "0\nhello /bin:/opt"
    cluster.until_gone(NODE, f"/run/kvorum-logs/{app.vmid}-*")
