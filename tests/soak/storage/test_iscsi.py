"""Tests ``iscsi`` storages on a real kernel, with open-iscsi, multipath-tools and tgt on loopback."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from lab_tools.vm import Vm

pytestmark = pytest.mark.timeout(900)
SERVER = """
modprobe -a iscsi_tcp sd_mod dm_mod dm_multipath dm_service_time loop sch_netem
mkdir -p /etc/iscsi /run/lock/iscsi
echo InitiatorName=iqn.2005-10.org.example:node >/etc/iscsi/initiatorname.iscsi
iscsid </dev/null >/dev/null 2>&1
tgtd --iscsi portal=127.0.0.1:3260,portal=127.0.0.2:3260 </dev/null >/dev/null 2>&1
until tgtadm --mode target --op show; do sleep 0.1; done
"""
PRELUDE = """
import asyncio, os, subprocess, sys
from pathlib import Path
from kvorum.core.ids import VolumeId
from kvorum.storage import StorageError
from kvorum.storage.kinds.iscsi import devices, initiator
from kvorum.storage.kinds.iscsi.storage import IscsiStorage
from kvorum.storage.kinds.registry import entry_of

MIB, TID = 1 << 20, sys.argv[1]
TARGET, FILE = f"iqn.2005-10.org.example:t{TID}", f"/tmp/lun{TID}"
initiator.DEADLINE_S = 60.0  # an emulated processor is slow

def sh(script):
    return subprocess.run(["sh", "-euc", script], check=True, stdout=subprocess.PIPE, text=True).stdout

def tgt(arguments):
    sh(f"tgtadm --lld iscsi --tid {TID} {arguments}")

def add_lun(file=FILE):
    tgt(f"--mode logicalunit --op new --lun 1 --backing-store {file}")

def storage(portal="127.0.0.1", target=TARGET):
    return IscsiStorage(entry_of("iscsi", "san", {"portal": portal, "target": target}))

def error_of(work):
    try:
        asyncio.run(work)
    except StorageError as error:
        return str(error)
    return "no error"

def only_volume(kind):
    (listed,) = kind.list_blocking()
    volume = VolumeId.parse(listed.volid)
    asyncio.run(kind.activate_volume(volume))
    return volume

sh(f"truncate --size 32M {FILE}")
tgt(f"--mode target --op new --targetname {TARGET}")
tgt("--mode target --op bind --initiator-address ALL")
"""
GUEST_GROUP = """
sh(f'''loop=$(losetup --find --show {FILE})
vgcreate guest{TID} $loop
lvcreate --size 4M --name root --activate n --zero n guest{TID}
udevadm settle; vgchange --activate n guest{TID}; losetup -d $loop''')
"""
GROWTH = """
sh(f"truncate --size 48M {FILE}")
tgt("--mode logicalunit --op delete --lun 1")
add_lun()
assert asyncio.run(kind.size(volume)) == 48 * MIB
with kind.path(volume).open("rb") as disk:
    assert disk.seek(0, os.SEEK_END) == 48 * MIB
"""
IS_HIDDEN = """
sh("udevadm settle")
udev = sh(f"udevadm info {kind.path(volume)}")
assert "ID_FS_TYPE=LVM2_member_on_lun" in udev and "LVM_VG_NAME_COMPLETE" not in udev, udev
assert not Path(f"/dev/mapper/guest{TID}-root").exists()
"""
MULTIPATH = """
Path("/etc/multipath.conf").write_text("defaults {\\n find_multipaths yes\\n no_path_retry queue\\n}\\n")
sh("multipathd show daemon || multipathd </dev/null >/dev/null 2>&1")
sh("until multipathd show daemon; do sleep 0.1; done")
initiator.MULTIPATH_S = 60.0
initiator.discover("127.0.0.2", remember=True)  # tgt announces only the portal that is asked
add_lun()
kind = storage()
volume = only_volume(kind)
assert kind.path(volume).resolve().name.startswith("dm-")
"""


@pytest.fixture(scope="module")
def machine(boot_real_kernel: Callable[[], Vm]) -> Vm:
    vm = boot_real_kernel()
    vm.start_udev()
    vm.shell(SERVER)
    return vm


def run(machine: Vm, target_id: int, *scripts: str) -> None:
    machine.python("".join((PRELUDE, *scripts)), str(target_id), timeout_s=800)


def test_a_lun_is_found_on_all_portals_and_its_guest_group_stays_inactive(machine: Vm) -> None:
    found = """
add_lun()
assert {"target": TARGET, "portal": "127.0.0.2:3260"} in initiator.discover("127.0.0.2", remember=True)
assert "offers no target 'iqn.wrong'" in (text := error_of(storage(target="iqn.wrong").activate())), text
kind = storage()
volume = only_volume(kind)
assert volume.name.startswith("0.0.1.scsi-3") and len(devices.sessions(TARGET)) == 2
"""
    replaced = """
tgt("--mode logicalunit --op delete --lun 1")
assert "LUN" in (text := error_of(kind.size(volume))), text
"""
    run(machine, 1, GUEST_GROUP, found, IS_HIDDEN, GROWTH, replaced)


def test_chap_secrets_in_a_record_of_open_iscsi_are_used(machine: Vm) -> None:
    script = """
add_lun()
sh("tgtadm --lld iscsi --mode account --op new --user kv --password twelve-chars")
tgt("--mode account --op bind --user kv")
assert "check the CHAP settings" in (text := error_of(storage().activate())), text
for name, value in {"authmethod": "CHAP", "username": "kv", "password": "twelve-chars"}.items():
    sh(f"iscsiadm -m node -T {TARGET} -o update -n node.session.auth.{name} -v {value}")
only_volume(storage())
"""
    run(machine, 2, script)


def test_a_storage_that_is_not_saved_leaves_no_session_and_no_record(machine: Vm) -> None:
    script = """
add_lun()
before = initiator._known()
for kind, error in ((storage(target="iqn.wrong"), "offers no target"), (storage(), "no error")):
    undo = asyncio.run(kind.prepare_test())
    assert error in (text := error_of(kind.activate())), text
    assert initiator._known() > before
    undo()
    assert (devices.sessions(TARGET), initiator._known()) == (devices.sessions("iqn.none"), before)
    assert not initiator._rules(TARGET).exists()
"""
    run(machine, 9, script)


def test_a_write_survives_a_minute_without_the_target(machine: Vm) -> None:
    script = """
import time
add_lun()
kind = storage()
volume = only_volume(kind)
Path("/tmp/data").write_bytes(data := os.urandom(MIB))
sh("tc qdisc add dev lo root netem loss 100%")
try:
    back_at = time.monotonic() + 60
    writer = subprocess.Popen(["dd", "if=/tmp/data", f"of={kind.path(volume)}", "bs=1M", "oflag=direct"])
    assert initiator.wait_until(lambda: not any(each.is_up for each in devices.sessions(TARGET)), 60)
    assert "does not answer" in (text := error_of(kind.size(volume))), text
    initiator.DEADLINE_S = 10.0
    assert "does not answer" in (text := error_of(storage(target="iqn.silent").activate())), text
    initiator.DEADLINE_S = 60.0
    time.sleep(max(0, back_at - time.monotonic()))  # the length of the outage
    assert writer.poll() is None
finally:
    sh("tc qdisc delete dev lo root")
assert writer.wait() == 0 and Path(FILE).read_bytes()[:MIB] == data
assert asyncio.run(kind.size(volume)) == 32 * MIB
"""
    run(machine, 3, script)


def test_the_multipath_device_is_used_also_while_a_path_is_down(machine: Vm) -> None:
    one_path = """
sh(f"iscsiadm -m node -T {TARGET} -p 127.0.0.1 --logout")
assert asyncio.run(kind.size(volume)) == 48 * MIB and kind.path(volume).resolve().name.startswith("dm-")
sh(f"dd if={kind.path(volume)} of=/dev/null bs=1M count=1 iflag=direct")
initiator.MORE_PORTALS_EVERY_S = 0.0
asyncio.run(kind.activate())
assert initiator.wait_until(lambda: len(devices.sessions(TARGET)) == 2, 60)
"""
    run(machine, 4, GUEST_GROUP, MULTIPATH, IS_HIDDEN, GROWTH, one_path)


def test_a_shared_volume_group_uses_the_multipath_device_and_outlasts_an_outage(machine: Vm) -> None:
    script = """
from kvorum.core.paths import Paths
from kvorum.storage import Storages
from kvorum.storage.kinds.lvm import group
from memory_store import MemoryStore
from permits import ANYTHING

async def main(lun):
    store = MemoryStore()
    await store.write("storage.cfg", f"iscsi: san\\n\\tportal 127.0.0.1\\n\\ttarget {TARGET}\\n")
    storages = Storages(store, Paths.system(), ())
    vms = storages.open(entry_of("lvm", "vms", {"vgname": "vms", "base": str(lun), "shared": "1"}))
    await vms.set_up()
    assert "/dev/mapper/" in sh("pvs --noheadings --options pv_name --select vg_name=vms")
    disk = await vms.allocate(100, 4 * MIB)
    Path("/tmp/data").write_bytes(data := os.urandom(MIB))
    async with storages.volumes.opened.using(vms, disk, "a test") as opened:
        sh(f"iscsiadm -m node -T {TARGET} -p 127.0.0.1 --logout")
        await vms.grow(disk, 8 * MIB)
        sh("tc qdisc add dev lo root netem loss 100%")
        try:
            writer = subprocess.Popen(["dd", "if=/tmp/data", f"of={opened.path}", "bs=1M", "oflag=direct"])
            group.DEADLINE_S = 15.0
            (error,) = await asyncio.gather(vms.allocate(101, MIB), return_exceptions=True)
            assert "volume group 'vms' did not answer" in str(error), error
            assert writer.poll() is None
        finally:
            group.DEADLINE_S = 300.0
            sh("tc qdisc delete dev lo root")
        assert await asyncio.to_thread(writer.wait) == 0
    assert data in Path(FILE).read_bytes()
    assert await vms.size(disk) == 8 * MIB and await vms.free(disk, ANYTHING)

asyncio.run(main(volume))
"""
    run(machine, 5, MULTIPATH, script)
