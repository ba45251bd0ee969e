"""Runs in the machine of ``peers_zfs.py``. The arguments are the MiB that each round changes, and the rounds.

A paused VM and a plain volume each have a thin disk of 8 GiB, and get the same changes. The baseline takes a
snapshot, sends it by SSH, and deletes the previous one on both pools. The disks are compared at the end.
"""

import asyncio
import json
import os
import random
import sys
import time
from collections import defaultdict
from collections.abc import Awaitable
from pathlib import Path

from own_pools import STORAGE, cluster_with_pools, sh
from peers_data import MIB, new_data
from three_nodes import ThreeNodes

from kvorum.guests.lifecycle.manager import GuestManager

DISK_BYTES = 8 << 30
PIECES = {"refresh": MIB, "refresh_scattered": 64 << 10}
SSH = "ssh -c aes128-gcm@openssh.com -i /tmp/key -o StrictHostKeyChecking=accept-new 127.0.0.1"
SET_UP = f"""
ssh-keygen -q -t ed25519 -N '' -f /tmp/key
mkdir -p /run/sshd /root/.ssh; cp /tmp/key.pub /root/.ssh/authorized_keys
/usr/sbin/sshd -f /dev/null -h /tmp/key -o ListenAddress=127.0.0.1 -o StrictModes=no
zfs create -s -o volmode=dev -V {DISK_BYTES} pool-n1/plain; zfs snapshot pool-n1/plain@0
zfs send pool-n1/plain@0 | {SSH} zfs receive -o volmode=dev pool-n2/plain; udevadm settle
"""
SEND = f"""
zfs snapshot pool-n1/plain@{{new}}
zfs send -i @{{old}} pool-n1/plain@{{new}} |
  {SSH} 'zfs receive -F pool-n2/plain && zfs destroy pool-n2/plain@{{old}}'
zfs destroy pool-n1/plain@{{old}}
"""


def used_s() -> float:
    """Returns the time for which the machine's one processor has worked, with the kernel's threads."""
    ticks = Path("/proc/stat").read_text().split()
    return time.monotonic() - (int(ticks[4]) + int(ticks[5])) / os.sysconf("SC_CLK_TCK")


def sent_bytes() -> int:
    return int(Path("/sys/class/net/lo/statistics/tx_bytes").read_text())


async def settle() -> None:
    await asyncio.sleep(2)  # the target deletes the previous restore point afterwards
    await asyncio.to_thread(sh, "udevadm settle; zpool sync")


async def cost(work: Awaitable[object]) -> dict[str, float]:
    await settle()
    used, sent = used_s(), sent_bytes()
    await work
    await settle()
    return {"cpu_s": used_s() - used, "sent_mib": (sent_bytes() - sent) / MIB}


async def write(cluster: ThreeNodes, pieces: dict[int, bytes]) -> None:
    monitor = cluster["n1"].service(GuestManager).require_running(100).monitor

    async def as_guest(command: str) -> None:
        assert not await monitor.execute(
            "human-monitor-command", {"command-line": f'qemu-io -d scsi0 "{command}"'}
        )

    with Path("/dev/zvol/pool-n1/plain").open("r+b", buffering=0) as plain:
        for offset, piece in pieces.items():
            os.pwrite(plain.fileno(), piece, offset)
            Path("/tmp/piece").write_bytes(piece)
            await as_guest(f"write -q -s /tmp/piece {offset} {len(piece)}")
        os.fsync(plain.fileno())
    await as_guest("flush")


def check(written: list[tuple[int, int]]) -> None:
    copies = list(Path("/dev/zvol/pool-n2").glob("*"))
    assert len(copies) == 2, copies
    for copy in copies:
        with copy.open("rb") as found, Path("/dev/zvol/pool-n1/plain").open("rb") as expected:
            for offset, size in written:
                assert os.pread(found.fileno(), size, offset) == os.pread(expected.fileno(), size, offset), (
                    copy
                )


async def main(mib: int, rounds: int) -> None:
    costs, written, chance = defaultdict(lambda: defaultdict(list)), [], random.Random(1)
    async with cluster_with_pools("zfspool", pool_mib=256 + 6 * mib * rounds) as cluster:
        for node in cluster.nodes.values():
            await node.stop_ha()
        await cluster.create(100, scsi0=f"{STORAGE}:{DISK_BYTES >> 30}")
        await cluster["n1"].service(GuestManager).start(100, paused=True)
        await cluster.replicate(100, "n2")
        await asyncio.to_thread(sh, SET_UP)
        for number, (job, size) in enumerate([*PIECES.items()] * rounds):
            places = [each * size for each in chance.sample(range(DISK_BYTES // size), mib * MIB // size)]
            await write(cluster, {offset: new_data(chance, size) for offset in places})
            written += [(offset, size) for offset in places]
            send = SEND.format(old=number, new=number + 1)
            costs[job]["kvorum"].append(await cost(cluster.run_replication(100)))
            costs[job]["zfs"].append(await cost(asyncio.to_thread(sh, send)))
            costs[job]["idle"].append(await cost(asyncio.sleep(0)))
        await asyncio.to_thread(check, written)
        await cluster.run("POST", f"{cluster.vm(100)}/status/stop")
        print(json.dumps(costs), flush=True)


asyncio.run(main(*map(int, sys.argv[1:])))
