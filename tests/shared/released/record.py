"""Lets a release store every kind of data that it knows, and packs that as VERSION.tar.xz in this folder.

    sudo .venv/bin/python tests/shared/released/record.py VERSION

It takes the release's commit from packaging/releases, and runs ``scenario.py`` with that commit's code. This
happens in namespaces of its own, where the cluster lies in /mnt and reaches only this script's servers.
It needs what `make test-system` needs, and a lab's cached root file system for the nodes' QEMU.
"""

from __future__ import annotations

import json
import lzma
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile

import archive
import pytest

CHECKOUT = archive.FOLDER.parents[2]
sys.path.append(str(archive.FOLDER.parent))

import acme_world  # noqa: E402
import node_qemu  # noqa: E402

from kvorum.node.acme import providers  # noqa: E402

WORK = archive.ROOT.parent


def main(release: str) -> None:
    commits = dict(re.findall(r"(?m)^([\d.]+) (\w+)$", (CHECKOUT / "packaging/releases").read_text()))
    acme_world.commands("127.0.0.1", 0, 0)  # downloads the CA, while there is a network
    acme_world.use_acme_sh(pytest.MonkeyPatch())
    with tempfile.TemporaryDirectory() as folder:
        export = [
            "git",
            "-C",
            CHECKOUT,
            "archive",
            "--prefix=release/",
            commits[release],
            "src",
            "tests/shared",
        ]
        subprocess.run(["tar", "-xC", folder], input=subprocess.check_output(export), check=True)
        namespaces = ["unshare", "--mount", "--net", "--uts", "--pid", "--kill-child", "--mount-proc"]
        subprocess.run([*namespaces, sys.executable, __file__, release, folder], check=True)


def record(release: str, folder: str) -> None:
    subprocess.run(["mount", "--bind", folder, WORK], check=True)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    socket.sethostname("n1")
    WORK.chmod(0o755)
    for path in (archive.ROOT, WORK / "ca"):
        path.mkdir()
    acme_world.use_acme_sh(pytest.MonkeyPatch())
    with pytest.MonkeyPatch.context() as patch:
        assert node_qemu.prefer(patch, WORK), "run 'kvorum lab up' once, which fetches the nodes' QEMU"
        with_qemu = os.environ["PATH"]
    with acme_world.pebble(WORK / "ca") as ca:
        servers = {
            "acme": ca.account,
            "acme.sh": str(providers.FOLDER),
            "path with QEMU": with_qemu,
        }
        shutil.copy(archive.FOLDER.parent / "tpm_secret.py", WORK / "release/tests/shared")
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(WORK),
            "PYTHONPATH": f"{WORK}/release/src:{WORK}/release/tests/shared",
            "SSL_CERT_FILE": str(ca.authority),
            "DBUS_SYSTEM_BUS_ADDRESS": "unix:path=/nonexistent",
        }
        command = [sys.executable, archive.FOLDER / "scenario.py", json.dumps(servers)]
        subprocess.run(command, env=environment, cwd=WORK, check=True)
    data = (WORK / "cluster.tar").read_bytes()
    for private in (CHECKOUT, sys.prefix, folder):
        assert str(private).encode() not in data, f"the archive names '{private}'"
    archive.path_of(release).write_bytes(lzma.compress(data))


if __name__ == "__main__":
    (main if len(sys.argv) == 2 else record)(*sys.argv[1:])
