"""Tests the script that runs on the old server, and that its tables agree with the product."""

from __future__ import annotations

import ast
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
from old_server import STORE, SYSTEM, make_tree, run_script, vm

from kvorum.guests.container.lxc import raw_lines
from kvorum.guests.model.vm_config import VmConfig, options
from kvorum.guests.vm.machine import commandline, substitutes
from kvorum.host_network.vnets import config
from kvorum.storage.kinds.registry import KINDS
from kvorum.store.tree import MAX_FILE_BYTES
from kvorum.workflows.pve_import import before_move
from kvorum.workflows.pve_import.before_move import BEFORE, DIFFERS, LOST, WONT_START

SCRIPT = Path(before_move.__file__)


def part(report: str, heading: str) -> str:
    return report.partition(f"{heading}:\n")[2].partition("\n\n")[0]


def test_the_script_needs_only_the_standard_library_of_python_3_9() -> None:
    nodes = list(ast.walk(ast.parse(SCRIPT.read_text(), feature_version=(3, 9))))
    modules = {alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names}
    modules |= {node.module or "" for node in nodes if isinstance(node, ast.ImportFrom)}
    assert {name.partition(".")[0] for name in modules} <= sys.stdlib_module_names - {"subprocess"}


def test_its_tables_are_those_of_the_product() -> None:
    assert set(KINDS) == before_move.STORAGE_TYPES
    assert options._UNSUPPORTED.pattern == before_move.UNSUPPORTED_KEYS
    assert set(commandline._UNSUPPORTED_DISK_OPTIONS) == before_move.UNSUPPORTED_DISK_OPTIONS
    assert before_move.MAX_FILE_BYTES == MAX_FILE_BYTES
    assert raw_lines._KNOWN.pattern.split() == before_move.RAW_KEYS.split()
    assert {*raw_lines._RENAMED, "lxc.idmap"} == before_move.TRANSLATED_RAW_KEYS


def test_it_names_every_setting_that_a_start_replaces(tmp_path: Path) -> None:
    text = (
        "bios: ovmf\nefidisk0: local-lvm:vm-100-disk-1,efitype=4m,pre-enrolled-keys=1\nusb0: spice\n"
        "audio0: device=AC97,driver=spice\nvga: virtio-gl\nrng0: source=/dev/hwrng\nhugepages: 2\n"
    )
    warned = [key for key, _ in substitutes.warnings(VmConfig.parse(100, text))]
    source = ast.parse(Path(substitutes.__file__).read_text())
    assert len(warned) == sum(isinstance(node, ast.Yield) for node in ast.walk(source)), "extend the sample"
    _, report = run_script(make_tree(tmp_path / "old", {"nodes/pve1/qemu-server/100.conf": text}))
    assert [key for key in warned if f"VM 100: {key}: " not in part(report, DIFFERS)] == []


def test_it_saves_the_real_files_for_root_alone_and_changes_nothing(tmp_path: Path) -> None:
    root = make_tree(tmp_path / "old", STORE)

    def state() -> dict[Path, tuple[int, int]]:
        return {path: (path.lstat().st_mtime_ns, path.lstat().st_ctime_ns) for path in root.rglob("*")}

    before = state()
    command = [sys.executable, "-I", "-S", SCRIPT, "--root", root]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True, umask=0)
    (archive,) = tmp_path.glob("kvorum-move-pve1-*.tar.gz")
    assert archive.stat().st_mode & 0o777 == 0o600 and state() == before
    assert "COPY IT TO ANOTHER MACHINE" in done.stdout and "secret-of" not in done.stdout
    with tarfile.open(archive) as tar:
        assert all(member.isreg() for member in tar)
        saved = {member.name: tar.extractfile(member).read().decode() for member in tar}
    wanted = {f"etc/pve/{name}": text for name, text in STORE.items() if name != ".members"} | SYSTEM
    del wanted["proc/mounts"]
    assert saved.keys() - wanted.keys() == {"kvorum-move.json", "report.txt"}
    assert wanted.items() <= saved.items()


def test_it_lists_what_is_lost_and_what_will_not_work(tmp_path: Path) -> None:
    guests = {
        102: vm(102, "local", "ide2: local:iso/debian.iso,media=cdrom\nivshmem: size=8\narch: aarch64\n"),
        105: "ide2: local:105/vm-105-cloudinit.qcow2,media=cdrom\n",
        103: vm(
            103, more="lock: suspended\nvmstate: local-lvm:vm-103-state\nide2: files:iso/a.iso,media=cdrom\n"
        ),
        104: "\ufeffname: edited\r\n  scsi1 : nas:104/vm-104-disk-1.raw,snapshot=on # test\r\n"
        "[old]\r\nparallel0: x\r\n",
    }
    store = STORE | {f"nodes/pve1/qemu-server/{vmid}.conf": text for vmid, text in guests.items()}
    system = SYSTEM | {
        "var/lib/vz/images/102/vm-102-disk-0.qcow2": b"1" * (3 << 20),
        "var/lib/vz/template/iso/debian.iso": b"1" * (2 << 20),
        "var/lib/vz/dump/vzdump-qemu-100.vma": b"1" * (1 << 20),
        "var/lib/vz/snippets/large": b"1" * (2 << 20),
        "mnt/pve/nas/images/101/vm-101-disk-0.qcow2": "is kept",
        "run/qemu-server/100.pid": "1",
    }
    _, report = run_script(make_tree(tmp_path / "old", store, system))
    expected = {
        LOST: (
            "VM 102 (vm102): scsi0: the disk 'local:102/", "/var/lib/vz/images: 3.0 MiB",
            "2.0 MiB  iso/debian.iso", "VM 105: ide2: the cloud-init drive 'local:105/",
            "/var/lib/vz/dump: 1.0 MiB of backups", "snippets/large is too large",
        ),
        WONT_START: (
            "'ivshmem'", "'arch: aarch64'", "'local:iso/debian.iso'", "VM 104 (edited): 'scsi1: snapshot=on'",
            "type glusterfs", "can't use storage 'files'",
        ),
        BEFORE: ("(vm103) is hibernated", "(vm100) is running", "partition manually", "on pve2"),
    }  # fmt: skip
    assert [
        text for heading, texts in expected.items() for text in texts if text not in part(report, heading)
    ] == []
    assert not any(text in report for text in ("/mnt", "parallel0", "VM 110", "tank"))


def test_it_names_only_the_networks_that_will_not_work(tmp_path: Path) -> None:
    assert before_move.OTHER_ZONES == config.OTHER_ZONES
    store = STORE | {
        "sdn/zones.cfg": "simple: lab\n\nevpn: dc\n\nvxlan: vx\n\tfabric f\n\nvlan: lan\n\tipam netbox\n",
        "sdn/vnets.cfg": "vnet: good\n\tzone lab\n\nvnet: bad\n\tzone dc\n",
        "nodes/pve1/qemu-server/102.conf": "net0: virtio,bridge=good\nnet1: virtio,bridge=bad\n",
    }
    _, report = run_script(make_tree(tmp_path / "old", store))
    refused = part(report, WONT_START)
    assert all(text in refused for text in ("net1: vnet 'bad'", "no EVPN", "no fabrics", "no outside IPAM"))
    assert "good" not in refused and "'lab'" not in refused and "interfaces.d/sdn" in part(report, DIFFERS)


def test_it_names_what_each_container_needs(tmp_path: Path) -> None:
    text = (
        "hostname: nas\nrootfs: local:201/subvol-201-disk-0.subvol,size=8G\nmp0: /srv/a,mp=/a\n"
        "mp1: /mnt/pve/nas/b,mp=/b\nlxc.cgroup.devices.allow: a\nlxc.cgroup.memory.limit_in_bytes: 1\n"
        "lock: backup\n[old]\nlxc.unknown: 1\n"
    )
    _, report = run_script(make_tree(tmp_path / "old", STORE | {"nodes/pve1/lxc/201.conf": text}))
    refused = [line for line in part(report, WONT_START).splitlines() if "CT " in line]
    assert refused == [
        "  - CT 201 (nas): line 6: lxc.cgroup.memory.limit_in_bytes is not supported; remove the line"
    ]
    assert all(text in part(report, LOST) for text in ("rootfs: the disk 'local:201/", "folder /srv/a"))
    assert all(text in part(report, DIFFERS) for text in ("'pct convert 201'", "8G", "mount /mnt/pve/nas"))
    assert "CT 201 (nas) is locked" in part(report, BEFORE) and "CT 200" not in report


def test_all_datasets_of_a_boot_pool_count_as_the_root_file_system(tmp_path: Path) -> None:
    mounts = "rpool/ROOT/pve-1 / zfs rw 0 0\nrpool/var-lib-vz /var/lib/vz zfs rw 0 0\n"
    store = {"storage.cfg": "zfspool: local-zfs\n\tpool rpool/data\n", "nodes/pve1/config": ""}
    system = SYSTEM | {"proc/mounts": mounts, "var/lib/vz/dump/a.vma": "1"}
    _, report = run_script(make_tree(tmp_path / "old", store, system))
    assert "a.vma" in part(report, LOST) and "boot pool rpool" in part(report, BEFORE)


@pytest.mark.parametrize(
    ("root", "output", "reason"),
    [
        ("none", "a", "pve-cluster"),
        ("old", "old/etc/pve/a", "in /etc/pve"),
        ("old", "old/etc/hostname", "exists"),
    ],
)
def test_a_failure_says_that_nothing_was_saved(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], root: str, output: str, reason: str
) -> None:
    make_tree(tmp_path / "old", STORE)
    assert before_move.main(["--root", str(tmp_path / root), "--output", str(tmp_path / output)]) == 1
    said = capsys.readouterr()
    assert said.err.startswith("Nothing was saved") and reason in said.err and not said.out
    assert (tmp_path / "old/etc/hostname").read_text() == "pve1\n"


def test_a_file_that_vanishes_meanwhile_is_no_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    walk = before_move.walk
    monkeypatch.setattr(
        before_move, "walk", lambda top, **rest: [*walk(top, **rest), top / "lrm_status.tmp.1"]
    )
    assert "Saved" in run_script(make_tree(tmp_path / "old", STORE))[1]
