"""Runs in a lab node for bench/containers.py, and prints its measurements as JSON."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from kvorum.cli.client import Client
from kvorum.cli.follow import follow
from kvorum.core.paths import node_paths
from kvorum.guests.container.lxc import host
from kvorum.guests.model.container_config import DEFAULT_ID_MAP

BUSYBOX, DEBIAN = sys.argv[5:7]
"""The names of the lab's templates. A node's package lacks the lab."""
FIRST = 9600
CACHE = Path("/var/lib/vz/template/cache")
DAEMONS = ("pvedaemon", "pveproxy", "pve-cluster")
PLAIN = """\
lxc.include = /usr/share/lxc/config/common.conf
lxc.include = /usr/share/lxc/config/userns.conf
lxc.idmap = u 0 100000 65536
lxc.idmap = g 0 100000 65536
lxc.rootfs.path = dir:{root}
lxc.rootfs.options = idmap=container
lxc.apparmor.profile = {profile}
lxc.net.0.type = veth
lxc.net.0.link = vmbr0
lxc.net.0.flags = up
"""


def run(*command: object) -> str:
    return subprocess.check_output([str(word) for word in command], text=True, stdin=subprocess.DEVNULL)


def task(path: str, **parameters: object) -> None:
    client = Client(node_paths().daemon_socket)
    upid = client.call("POST", f"/nodes/localhost/lxc{path}", {k: str(v) for k, v in parameters.items()})
    assert follow(client, str(upid), quiet=True, log_stream=sys.stderr) == 0


def timed(action: Callable[..., object], *arguments: object, **options: object) -> float:
    began = time.monotonic()
    action(*arguments, **options)
    return time.monotonic() - began


def create(vmid: int, template: str, volume: str) -> None:
    task("", vmid=vmid, ostemplate=f"local:vztmpl/{template}", rootfs=volume, net0="name=eth0,bridge=vmbr0")


@contextlib.contextmanager
def plainly_mounted(volume_path: str) -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        (root := Path(folder, "root")).mkdir()
        run("mount", "-t", "ext4", volume_path, root)
        try:
            yield root
        finally:
            run("umount", root)


def unpack(archive: object, folder: object, *prefix: object) -> None:
    run(*prefix, "sh", "-ec", 'mkdir "$2"; tar -xf "$1" -C "$2"; sync -f "$2"', "sh", archive, folder)


def one_round(storage: str, archive: Path) -> dict[str, tuple[float, float]]:
    """Returns our time and the baseline's for each figure. ``archive`` is the uncompressed template."""
    creation = timed(create, FIRST, DEBIAN, f"{storage}:0.6")
    volume = json.loads(
        run("pvesh", "get", f"/nodes/localhost/lxc/{FIRST}/config", "--output-format", "json")
    )
    with plainly_mounted(run("pvesm", "path", volume["rootfs"].partition(",")[0]).strip()) as root:
        plain_creation = timed(unpack, CACHE / DEBIAN, root / "first")
        plain_files = timed(unpack, archive, root / "second")
        profile = "generated" if Path("/sys/kernel/security/apparmor").is_dir() else "unconfined"
        (root.parent / "plain").mkdir()
        (root.parent / "plain/config").write_text(PLAIN.format(root=root, profile=profile))
        plain_start = timed(run, "lxc-start", "-P", root.parent, "-n", "plain")
        run("lxc-stop", "-P", root.parent, "-n", "plain", "--kill")
    run("pct", "set", FIRST, "--mp0", f"{archive.parent},mp=/mnt")
    start = timed(task, f"/{FIRST}/status/start")
    inside = ("lxc-attach", "-n", FIRST, "--")
    run(
        *inside,
        "sh",
        "-c",
        "until systemctl is-system-running 2>&1 | grep -q 'running\\|degraded'; do sleep 1; done",
    )
    files = timed(unpack, f"/mnt/{archive.name}", "/third", *inside)
    run("pct", "destroy", FIRST, "--force", "1")
    return {
        "create": (creation, plain_creation),
        "start": (start, plain_start),
        "files": (files, plain_files),
    }


def daemons_percent(seconds: float) -> float:
    def used_us() -> int:
        files = (Path(f"/sys/fs/cgroup/system.slice/{name}.service/cpu.stat") for name in DAEMONS)
        return sum(int(file.read_text().split()[1]) for file in files)

    before = used_us()
    time.sleep(seconds)
    return round((used_us() - before) / seconds / 10_000, 2)


def main(storage: str, rounds: int, idle: int, seconds: float) -> None:
    host.reserve_ids(DEFAULT_ID_MAP)  # the baseline starts before our first container
    with contextlib.ExitStack() as stack:
        if not storage:
            storage = "bench-containers"
            run("pvesm", "add", "btrfs", storage, "--path", f"/mnt/btrfs/{storage}", "--content", "rootdir")
            stack.callback(run, "pvesm", "remove", storage)
        for vmid in range(FIRST, FIRST + max(idle, 1)):
            stack.callback(subprocess.run, ["pct", "destroy", str(vmid), "--force", "1"], capture_output=True)
        archive = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")), "debian.tar")
        run("zstd", "-dq", CACHE / DEBIAN, "-o", archive)
        run("chmod", "-R", "a+rX", archive.parent)
        results = [one_round(storage, archive) for _ in range(rounds)]
        without = daemons_percent(seconds)
        for vmid in range(FIRST, FIRST + idle):
            create(vmid, BUSYBOX, f"{storage}:0.02")
            task(f"/{vmid}/status/start")
        figures = {name: [result[name] for result in results] for name in results[0]}
        print(
            json.dumps({**figures, "idle": {"percent": daemons_percent(seconds), "without_percent": without}})
        )


main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), float(sys.argv[4]))
