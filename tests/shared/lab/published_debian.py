"""Builds Debian 13's template with the packages and settings that images.linuxcontainers.org gives it.

The facts are those of images/debian.yaml in lxc/lxc-ci, for the variant ``default``. The systemd generator
that distrobuilder adds to each template is taken from Debian's build of distrobuilder.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from container_files import make_tree

from kvorum.devtools.lab import rootfs
from kvorum.devtools.lab.cache import cache_dir, cached_folder
from kvorum.guests.container.inside.standard import PACKAGES

NAME = "debian-13-standard_1_amd64.tar.zst"
GENERATOR = "/etc/systemd/system-generators/lxc"
_PACKAGES = (
    "dbus dialog init iproute2 iputils-ping isc-dhcp-client locales login net-tools netbase openssh-client "
    "pkexec polkitd procps sudo systemd-resolved udev vim"
)
_DOWNLOAD = 'cd "$1"/opt && APT_CONFIG="$MMDEBSTRAP_APT_CONFIG" apt-get download distrobuilder ifupdown-ng'
_FILES = {
    "etc/hostname": "LXC_NAME\n",
    "etc/hosts": "127.0.1.1\tLXC_NAME\n127.0.0.1\tlocalhost\n",
    "etc/machine-id": "",
    "etc/resolv.conf": "-> /run/systemd/resolve/stub-resolv.conf",
    "etc/systemd/network/eth0.network": "[Match]\nName=eth0\n[Network]\nDHCP=true\n",
    "etc/apt/sources.list": rootfs.apt_source(),  # the lab has no mirror
}


def root() -> Path:
    """Returns the installed packages. /opt has the files of two further ones."""
    return rootfs.cached_root(
        "published", _PACKAGES.split(), offered=PACKAGES, options=[f"--customize-hook={_DOWNLOAD}"],
        cache=cache_dir() / "published",
    )  # fmt: skip


def template() -> Path:
    base = root()

    def pack(folder: Path) -> None:
        tree = folder / "tree"
        subprocess.run(["cp", "--archive", "--link", base, tree], check=True)
        for name in _FILES:
            (tree / name).unlink(missing_ok=True)
        make_tree(tree, {**_FILES, GENERATOR: _generator(next(base.glob("opt/distrobuilder*.deb")))})
        (tree / GENERATOR[1:]).chmod(0o755)
        rootfs.in_root(tree, ["systemctl", "enable", "systemd-networkd", "systemd-resolved"], "no units")
        left_out = (
            f"--exclude=./{each}/*" for each in ("dev", "opt", "run", "usr/share/doc", "usr/share/vim")
        )
        options = ("--numeric-owner", "--xattrs", "--zstd", *left_out)
        subprocess.run(["tar", "-cf", folder / NAME, *options, "-C", tree, "."], check=True)
        shutil.rmtree(tree)

    return cached_folder("published.template", base.name, pack, print) / NAME


def _generator(package: Path) -> str:
    """Returns the script that is embedded in the program. Its last statement is a loop."""
    files = subprocess.check_output(["dpkg-deb", "--fsys-tarfile", package])
    script = re.search(rb"#!/bin/sh\n# NOTE: systemctl is not[\t\n -~]*?\n\tdone\ndone\n", files)
    assert script, f"{package.name} has another generator"
    return script[0].decode()
