"""Runs a real Ceph cluster for tests: one monitor, one manager, one OSD and one MDS of Debian 13.

The daemons run in a root file system of their own, and keep their data in memory. They need root.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import random
import shutil
import signal
import subprocess
import tempfile
import time
import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path

import psutil
import pytest

from kvorum.devtools.lab import rootfs
from kvorum.storage.kinds.rbd import processes

_CONF = """
[global]
fsid = {fsid}
mon_host = [v2:{address}:3300,v1:{address}:6789]
public_addr = {address}
cluster_addr = {address}
keyring = /mnt/keyring
run_dir = /mnt
log_file = /mnt/$name.log
mon_cluster_log_file = /mnt/cluster.log
crash_dir = /mnt
mon_data = /mnt/mon
mgr_data = /mnt/mgr
osd_data = /mnt/osd
mgr_module_path = /mnt/mgr
mgr_initial_modules =
mgr_stats_period = 1
mgr_tick_period = 1
mon_tick_interval = 1
osd_mon_report_interval = 1
mon_data_avail_crit = 0
auth_allow_insecure_global_id_reclaim = false
osd_pool_default_size = 1
mon_allow_pool_delete = true
osd_crush_chooseleaf_type = 0
osd_objectstore = memstore
memstore_device_bytes = 4G
osd_op_queue = wpq
osd_op_num_shards = 1
"""
# Debian's OSD finds its classes by a path that is relative to /.
_START = """
mount --bind "$2" "$1/mnt"; mount --rbind /dev "$1/dev"; mount -t proc proc "$1/proc"
exec chroot "$1" sh -euc '
cd /mnt; export CEPH_CONF=/mnt/ceph.conf; mkdir mgr osd
ceph-authtool -C keyring -g -n mon. --cap mon "allow *"
for name in client.admin mgr.a osd.0 mds.a; do
  ceph-authtool keyring -g -n $name --cap mon "allow *" --cap osd "allow *" --cap mgr "allow *" \
    --cap mds "allow *"
done
ceph-mon --mkfs -i a --keyring keyring; cp keyring mon/keyring
ceph-mon -f -i a &
id=$(cat /proc/sys/kernel/random/uuid); ceph osd new $id
ceph-osd -i 0 --mkfs --osd-uuid $id
(cd /; exec ceph-osd -f -i 0) & ceph-mgr -f -i a & ceph-mds -f -i a &
touch started; wait'
"""
_CLIENT = """
import json, os, rados, rbd, sys
cluster = rados.Rados(conf=json.loads(sys.argv[1])); cluster.connect()
def command(prefix, **arguments):
    request = json.dumps({"prefix": prefix, "format": "json", **arguments})
    code, output, text = cluster.mon_command(request, b"")
    assert not code, text
    return json.loads(output) if output and prefix != "osd blocklist ls" else output.decode()
exec(sys.stdin.read())
sys.stdout.flush()
os._exit(0)  # the threads of librados may crash while the interpreter ends
"""
_DEADLINE_S = 180.0


def ceph_root() -> Path:
    """Returns the root file system with Ceph's programs."""
    return rootfs.cached_root("ceph", ["ceph-mon", "ceph-osd", "ceph-mgr", "ceph-mds", "ceph-fuse"])


class Ceph:
    """A running cluster."""

    def __init__(self, address: str, folder: Path, process: subprocess.Popen[bytes], enter: Sequence[str]):
        self.address, self.folder, self._process, self._enter = address, folder, process, enter
        self._numbers = itertools.count()

    @property
    def keyring(self) -> str:
        """The text of the keyring, which has the key of client.admin."""
        return (self.folder / "keyring").read_text()

    def python(self, code: str):
        """Run code that has ``cluster``, ``command`` and ``rbd``, and return what it leaves in ``result``."""
        conf = json.dumps({"mon_host": self.address, "keyring": str(self.folder / "keyring")})
        text = f"result = None\n{code}\nprint(json.dumps(result))"
        command = [*self._enter, "/usr/bin/python3", "-I", "-c", _CLIENT, conf]
        done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=_DEADLINE_S)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def command(self, prefix: str, **arguments: object):
        """Run a command of the program ``ceph``."""
        return self.python(f"result = command({prefix!r}, **{arguments!r})")

    def new_pool(self) -> str:
        """Create a pool, and return its name once the manager reports on it."""
        name = f"pool{next(self._numbers)}"
        self.python(
            f"command('osd pool create', pool={name!r}, pg_num=1, autoscale_mode='off')\n"
            f"rbd.RBD().pool_init(cluster.open_ioctx({name!r}), False)\nimport time\n"
            f"while {name!r} not in [p['name'] for p in command('df')['pools'] if p['stats']['max_avail']]:\n"
            "    time.sleep(0.2)"
        )
        return name

    def new_file_system(self, name: str) -> str:
        """Create the cluster's one CephFS, and return the key of a user with the same name."""
        return self.python(
            "for pool in ('meta', 'data'):\n"
            "    command('osd pool create', pool=pool, pg_num=1, autoscale_mode='off')\n"
            f"command('fs new', fs_name={name!r}, metadata='meta', data='data')\nimport time\n"
            "while 'up:active' not in str(command('status')['fsmap']): time.sleep(0.2)\n"
            f"command('fs authorize', filesystem={name!r}, entity='client.{name}', caps=['/', 'rw'])\n"
            f"result = command('auth get', entity='client.{name}')[0]['key']"
        )

    def empty(self, pool: str) -> None:
        """Remove all objects of a pool, and all keys of guests. That is quicker than a new pool."""
        self.python(
            f"io = cluster.open_ioctx({pool!r})\n"
            "for each in list(io.list_objects()):\n"
            "    if each.key not in ('rbd_info', 'rbd_trash'):\n"
            "        try: each.remove()\n"
            "        except rados.ObjectNotFound: pass\n"
            "for each in command('auth ls')['auth_dump']:\n"
            "    if 'kvorum' in each['entity']: command('auth rm', entity=each['entity'])"
        )

    def guests_keys(self) -> list[str]:
        """Returns the users that Kvorum has created."""
        entities = (each["entity"] for each in self.command("auth ls")["auth_dump"])
        return sorted(entity for entity in entities if "kvorum" in entity)

    @contextlib.contextmanager
    def frozen(self, daemon: str) -> Iterator[None]:
        """Stop ``ceph-mon`` or ``ceph-osd`` with SIGSTOP while the ``with`` block runs."""
        children = psutil.Process(self._process.pid).children(recursive=True)
        [process] = [child for child in children if child.name() == daemon]
        process.suspend()
        try:
            yield
        finally:
            process.resume()


@contextlib.contextmanager
def running_ceph(address: str = "", enter: Sequence[str] = ()) -> Iterator[Ceph]:
    """Yields a cluster on a loopback address, or at ``address`` in the network that ``enter`` leads to."""
    has_client = subprocess.run(["/usr/bin/python3", "-c", "import rbd"], capture_output=True).returncode == 0
    if os.geteuid() != 0 or not has_client or not shutil.which("mmdebstrap"):
        pytest.skip("Ceph's daemons need root, mmdebstrap, python3-rbd and qemu-block-extra")
    root = ceph_root()
    address = address or "127.{}.{}.100".format(*random.SystemRandom().sample(range(1, 255), 2))
    with tempfile.TemporaryDirectory(prefix="ceph-") as name, Path(name, "output").open("wb") as output:
        folder = Path(name)
        (folder / "ceph.conf").write_text(_CONF.format(fsid=uuid.uuid4(), address=address))
        isolated = ("unshare", "--mount", "--pid", "--kill-child", "sh", "-euc", _START, "sh", root, folder)
        command = [*enter, "setpriv", "--pdeathsig", "KILL", *isolated]
        with subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True) as process:
            try:
                deadline = time.monotonic() + _DEADLINE_S
                while not (folder / "started").exists():
                    is_starting = process.poll() is None and time.monotonic() < deadline
                    assert is_starting, (folder / "output").read_text()
                    time.sleep(0.1)
                yield Ceph(address, folder, process, enter)
            finally:
                processes.end_idle()
                children = psutil.Process(process.pid).children() if process.poll() is None else []
                for child in children:
                    child.send_signal(signal.SIGKILL)  # the first process takes its namespace with it
                process.wait(_DEADLINE_S)
