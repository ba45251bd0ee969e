"""``pct push`` and ``pct pull`` see a running container's files as its root does, and nothing else."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from container_files import everything, make_tree, needs_root

from kvorum.core.guest_errors import GuestError
from kvorum.guests.container.inside.transfer import Access, pull, push

BUSYBOX = Path("/bin/busybox")
pytestmark = [needs_root, pytest.mark.skipif(not BUSYBOX.exists(), reason="needs busybox-static")]


class Container:
    """A process in namespaces of its own, which stands in for a container's first process."""

    def __init__(self, root: Path, shift: int) -> None:
        self.root, self.shift = root, shift
        make_tree(root, {"etc/passwd": "www:x:33:33::/:\n", "etc/group": "adm:x:4:\n", "proc/.keep": ""})
        shutil.copy(BUSYBOX, root / "busybox")
        for path in (root, *root.rglob("*")):
            os.lchown(path, shift, shift)
        users = ["/busybox", "unshare", "-U"] if shift else []
        # A process in a chroot may not make a user namespace, so the root is changed by pivot_root.
        script = (
            'mount --bind . "$PWD" && cd "$PWD" && mount -t proc proc proc && pivot_root . . && exec "$@"'
        )
        shell = ["/busybox", "sh", "-c", "echo ready; read end"]
        command = ["unshare", "-m", "sh", "-c", script, "sh", "/busybox", "sh", "-c"]
        command += ['/busybox umount -l . && cd / && exec "$@"', "sh", *users, *shell]
        self.process = subprocess.Popen(command, cwd=root, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.process.stdout and self.process.stdout.readline() == b"ready\n"
        self.pid = self.process.pid
        for name in ("uid_map", "gid_map") if shift else ():
            Path(f"/proc/{self.pid}/{name}").write_text(f"0 {shift} 65536")


@pytest.fixture(params=[0, 100_000], ids=["privileged", "unprivileged"])
def container(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Container]:
    started = Container(tmp_path / "root", request.param)
    yield started
    started.process.communicate()


async def test_a_file_goes_in_and_comes_back(container: Container, tmp_path: Path) -> None:
    data, source, back = os.urandom(3 << 20), tmp_path / "source", tmp_path / "back"
    source.write_bytes(data)
    await push(container.pid, source, "/etc/a", Access("www", "adm", 0o4750))
    await push(container.pid, source, "b", Access())
    state = everything(container.root, container.shift)
    assert state["etc/a"] == (0o104750, (33, 4), 1, {}, data) and state["b"][:2] == (0o100644, (0, 0))
    back.write_bytes(bytes(4 << 20))
    await pull(container.pid, "/etc/a", back, Access("1", "root", 0o600))
    assert everything(tmp_path)["back"] == (0o100600, (1, 0), 1, {}, data)


async def test_only_the_containers_regular_files_are_copied(container: Container, tmp_path: Path) -> None:
    outside = make_tree(tmp_path / "outside", {"secret": "mine", "source": "new"})
    make_tree(container.root, {"absolute": f"-> {outside}/secret", "kernel": "-> /proc/version"})
    os.mkfifo(container.root / "pipe")
    before = everything(outside)
    for path in ("/absolute", "../outside/secret", "/kernel", "/pipe", "/etc"):
        with pytest.raises(GuestError, match="can't be copied"):
            await push(container.pid, outside / "source", path, Access())
        with pytest.raises(GuestError, match="can't be copied"):
            await pull(container.pid, path, outside / ("source" if path == "/pipe" else "new"), Access())
    with pytest.raises(GuestError, match="the container has no user 'nobody'"):
        await push(container.pid, outside / "source", "/file", Access("nobody"))
    assert everything(outside) == before
