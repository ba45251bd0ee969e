"""Tests that ``kvorum lab down`` leaves nothing behind, no matter how the lab ended."""

import json
import os
import re
import signal
import socket
import time
from pathlib import Path

import psutil
import pytest

from kvorum.devtools.lab import LabError
from kvorum.devtools.lab.plan import Plan


def traces(directory):
    """Lists the host's processes, mounts and loop devices that belong to a lab under ``directory``."""
    prefix = str(directory)
    found = []
    for process in psutil.process_iter(["pid", "cmdline"]):
        if any(prefix in word for word in process.info["cmdline"] or ()):
            found.append(("process", process.info["pid"]))
    found += [
        ("mount", line) for line in Path("/proc/self/mountinfo").read_text().splitlines() if prefix in line
    ]
    for backing in Path("/sys/block").glob("loop*/loop/backing_file"):
        if prefix in backing.read_text():
            found.append(("loop", backing))
    return found


def host_links():
    """Returns the host's network interfaces and namespaces that are named like a lab's, such as ``sw0``."""
    names = {p.name for p in Path("/sys/class/net").iterdir()}
    named = {p.name for p in Path("/run/netns").iterdir()} if Path("/run/netns").exists() else set()
    return {name for name in names | named if re.fullmatch(r"sw\d|[np]\d+(-\d)?", name)}


@pytest.fixture
def clean(tmp_path_factory):
    base = tmp_path_factory.getbasetemp()
    before = set(base.glob("lab[0-9]*"))
    yield
    [lab_folder] = set(base.glob("lab[0-9]*")) - before
    assert traces(lab_folder) == []
    assert host_links() == set()
    assert not list(lab_folder.iterdir())


def group(lab):
    return lab._cgroup().path


def test_an_orderly_down_leaves_nothing(clean, make_lab):
    lab = make_lab(Plan(1, 1, lossy=True))
    assert traces(lab.places.state.parent)
    cgroup = group(lab)
    assert lab.down()
    assert not cgroup.exists()
    assert not lab.down()


def test_down_after_every_process_was_killed_leaves_nothing(clean, make_lab):
    lab = make_lab(Plan(1, lossy=True))
    init = json.loads(lab.places.record.read_text())["init"]
    os.kill(init, signal.SIGKILL)
    assert lab.down()
    assert not group(lab).exists()


def test_down_with_a_frozen_and_a_cut_machine_leaves_nothing(clean, make_lab):
    lab = make_lab(Plan(1, 1))
    lab.freeze("n1")
    lab.cut("p1")
    lab.down()


def test_an_up_that_fails_half_way_leaves_nothing(lab_host, tmp_path):
    from kvorum.devtools.lab import Lab

    empty = tmp_path / "root"
    (empty / "etc").mkdir(parents=True)
    (empty / "etc/shadow").write_text("root:*:1::::::\n")
    lab = Lab(tmp_path / "lab")
    with pytest.raises(LabError, match="did not start"):
        lab.up(Plan(2), {"node": empty}, page_port=None)
    assert traces(tmp_path / "lab") == []
    assert not list((tmp_path / "lab").iterdir())


def test_a_second_up_is_refused(clean, make_lab):
    make_lab(Plan(0, 1))
    with pytest.raises(LabError, match="already up"):
        make_lab(Plan(0, 1))


def test_the_first_nodes_page_is_forwarded_to_the_host(clean, make_lab):
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    lab = make_lab(Plan(1), page_port=port)
    lab.exec("n1", ["systemctl", "stop", "pveproxy"])
    script = """
import socket
server = socket.create_server(('', 8006))
print('up', flush=True)
server.accept()[0].sendall(b'page')
"""
    serving = lab.popen("n1", ["python3", "-c", script], stdout=-1)
    assert serving.stdout.readline() == b"up\n"
    with socket.create_connection(("127.0.0.1", port), timeout=10) as page:
        assert page.recv(4) == b"page"
    serving.wait(10)
    serving.stdout.close()


def test_a_reboot_from_inside_comes_back(clean, make_lab):
    """Runs commands throughout the reboot. Each must return its result or fail with a clear reason."""
    lab = make_lab(Plan(1))
    lab.exec("n1", ["touch", "/run/before"], check=True)
    lab.exec("n1", ["systemctl", "reboot"], check=True)
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:  # poll: the lab has no event for a shutdown or a boot
        try:
            if lab.exec("n1", ["test", "-e", "/run/before"], timeout_s=30).returncode == 1:
                return
        except LabError as error:
            assert re.search("went down|is booting|is off", str(error))
    pytest.fail("n1 did not come back from its reboot within 60 s")


def test_a_boot_that_hangs_names_its_unit_and_the_node_can_be_switched_on_again(clean, make_lab):
    lab = make_lab(Plan(1))
    unit = (
        "[Service]\nType=oneshot\nExecStart=sh -c 'mkdir /hung && sleep infinity; true'\n"
        "[Install]\nWantedBy=multi-user.target\n"
    )
    lab.exec("n1", ["tee", "/etc/systemd/system/hang-once.service"], input=unit, check=True)
    lab.exec("n1", ["systemctl", "enable", "hang-once"], check=True)
    lab.cut("n1")
    with pytest.raises(
        LabError, match=r"^n1 did not boot: it made no progress .* starting hang-once\.service\.$"
    ):
        lab.power("n1")
    assert lab.states() == {"n1": "off"}
    lab.power("n1")
    assert lab.states() == {"n1": "running"}


def test_the_lossy_disk_keeps_what_was_synced_and_forgets_the_rest(clean, make_lab):
    lab = make_lab(Plan(1, lossy=True))
    script = """
import os, sqlite3
os.chdir('/var/lib/pve-cluster')
base = sqlite3.connect('probe.db')
assert base.execute('pragma journal_mode=wal').fetchone() == ('wal',)
base.execute('pragma synchronous=full')
base.execute('create table t(x)')
for i in range(20):
    base.execute('insert into t values (?)', (i,))
    base.commit()
base.execute('pragma synchronous=off')
base.execute('insert into t values (99)')
base.commit()
other = sqlite3.connect('probe.db')
print(other.execute('select count(*) from t').fetchone()[0], flush=True)
open('unsynced', 'w').write('x')
os._exit(0)
"""
    assert lab.exec("n1", ["python3", "-c", script], check=True).stdout == "21\n"
    count = """
import sqlite3
base = sqlite3.connect('/var/lib/pve-cluster/probe.db')
print(base.execute('select count(*) from t').fetchone()[0])
"""
    lab.cut("n1")
    lab.power("n1")
    assert lab.exec("n1", ["python3", "-c", count]).stdout == "20\n"
    assert lab.exec("n1", ["test", "-e", "/var/lib/pve-cluster/unsynced"]).returncode == 1
