"""Tests that a backup pauses only while it slows down a busy guest."""

import asyncio
import random
import subprocess
import sys
import time
from types import SimpleNamespace

import psutil
import pytest

from kvorum.backup.vzdump.throttle import (
    MAX_PAUSED_S,
    MAX_SCRATCH_BYTES,
    WORK_S,
    Throttle,
    Writes,
    regulate,
)
from kvorum.core.guest_errors import QmpLost


def backup(loss, busy=1.0, work_s=100, scratch=0):
    """Simulate a backup during which the guest loses the fraction ``loss`` of its write rate.

    Returns the guest's average loss including the backup's pauses, and the factor by which the pauses
    lengthen the backup.
    """
    rng, throttle = random.Random(1), Throttle()

    def writes(seconds, rate):
        return Writes(seconds, int(seconds * rate * 1e7 * rng.uniform(0.97, 1.03)), seconds * busy)

    for _ in range(round(work_s / WORK_S)):
        with_backup = writes(WORK_S, 1 - loss)
        if pause_s := throttle.pause_s(with_backup, scratch):
            throttle.record_pause(with_backup, writes(pause_s, 1))
    slowdown = 1 + throttle.paused_s / work_s
    return loss / slowdown, slowdown


@pytest.mark.parametrize("loss", [0.1, 0.3, 0.6, 0.95])
def test_a_busy_guest_loses_less_than_a_tenth(loss):
    lost, slowdown = backup(loss)
    assert 0.03 < lost < 0.07, "the rest of the tenth is for saving old blocks"
    assert slowdown <= 15.01


def test_a_guest_that_gains_nothing_does_not_delay_the_backup():
    assert backup(0.5, busy=0.1)[1] == 1 and backup(0)[1] < 1.06


def test_the_pauses_have_limits():
    assert backup(0.9, scratch=MAX_SCRATCH_BYTES)[1] == 1
    assert backup(0.9, work_s=MAX_PAUSED_S)[1] == pytest.approx(2, abs=0.01)


async def test_the_worker_runs_on_if_qemu_ends_during_a_pause():
    with psutil.Popen(["cat"], stdin=subprocess.PIPE, start_new_session=True) as worker:

        async def execute(command):
            if worker.status() == psutil.STATUS_STOPPED:
                raise QmpLost("gone")
            stats = {"wr_bytes": 0, "wr_total_time_ns": time.monotonic_ns(), "flush_total_time_ns": 0}
            return [{"qdev": "scsi0", "stats": stats}]

        monitor, point = SimpleNamespace(execute=execute), SimpleNamespace(scratch_bytes=0)
        await asyncio.wait_for(regulate(Throttle(), monitor, worker.pid, point), 30)
        assert worker.status() != psutil.STATUS_STOPPED


DAEMON = """
import asyncio, os, signal, sys
from kvorum.backup.worker import client, jobs

async def main():
    async with client._worker(job := jobs.Inspect(archive=sys.argv[1])) as worker:
        worker.stdin.write(client.msgspec.json.encode(job) + b"\\n")
        os.open(sys.argv[1], os.O_WRONLY)
        os.killpg(worker.pid, signal.SIGSTOP)
        os.kill(os.getpid(), signal.SIGKILL)

os.mkfifo(sys.argv[1])
asyncio.run(main())
"""


def test_a_paused_worker_ends_with_its_daemon(tmp_path):
    # The worker has the same standard error, so this returns only when both have ended.
    ended = subprocess.run(
        [sys.executable, "-c", DAEMON, tmp_path / "fifo"], stderr=subprocess.PIPE, timeout=30
    )
    assert ended.returncode == -9
