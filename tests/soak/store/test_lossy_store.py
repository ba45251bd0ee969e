"""Tests that a power cut loses no acknowledged write, and that the lab would detect such a loss."""

import pytest

from kvorum.devtools.lab.plan import Plan

WRITE = """
import os, sys
for number in range(20):
    with open(f'/etc/pve/nodes/n1/probe-{number}', 'w') as file:
        file.write(f'value {number}')
    print(number, flush=True)
"""
READ = """
import time
deadline = time.monotonic() + 30
while not open('/proc/mounts').read().count(' /etc/pve fuse'):
    assert time.monotonic() < deadline, '/etc/pve is not mounted'
    time.sleep(0.05)
for number in range(20):
    try:
        print(open(f'/etc/pve/nodes/n1/probe-{number}').read())
    except FileNotFoundError:
        pass
"""
DISABLE_SYNCING = """
import pathlib, kvorum.store.disk.disk as disk
folder = pathlib.Path(disk.__file__).parent
for name, old, new in (
    ('disk', 'self._flusher.start(self._journal.descriptor, lambda error: self._on_flushed(position, error))',
     'self._loop.call_soon(self._on_flushed, position, None)'),
    ('database', 'synchronous=FULL', 'synchronous=OFF'),
):
    source = folder / f'{name}.py'
    text = source.read_text()
    assert old in text
    source.write_text(text.replace(old, new))
    for cached in (folder / '__pycache__').glob(f'{name}.*'):
        cached.unlink()
"""
PYTHON = ". /usr/lib/kvorum-code.env; $KVORUM_CODE/bin/python -I -"
"""Runs in the copy of the code from which the daemons run."""


@pytest.fixture
def node(make_lab):
    return make_lab(Plan(1, lossy=True))


def write_and_cut_power(lab) -> list[str]:
    """Writes, cuts the power right after the last acknowledgement, boots, and returns what is left."""
    result = lab.exec("n1", ["python3", "-c", WRITE], check=True)
    lab.cut("n1")
    assert result.stdout.split() == [str(number) for number in range(20)]
    lab.power("n1")
    return lab.exec("n1", ["python3", "-c", READ], check=True, timeout_s=60).stdout.splitlines()


def test_acknowledged_writes_survive_a_power_cut(node):
    assert write_and_cut_power(node) == [f"value {number}" for number in range(20)]


def test_a_store_that_skips_syncing_is_caught_by_the_lossy_disk(node):
    node.exec("n1", ["sh", "-c", PYTHON], input=DISABLE_SYNCING, check=True)
    node.exec("n1", ["systemctl", "restart", "pve-cluster"], check=True)
    assert write_and_cut_power(node) != [f"value {number}" for number in range(20)]
