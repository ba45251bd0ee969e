"""Builds dist/kvorum_VERSION_amd64.deb for Debian 13 (``make deb``). The same commit gives the same bytes."""

from __future__ import annotations

import gzip
import hashlib
import json
import os
import re
import sys
import tempfile
import tomllib
from collections.abc import Sequence
from pathlib import Path

from generators import man_pages as manual
from generators import serve_man_page as kvorum_manual
from node_environment import HOME, MODULES, REPOSITORY, install
from notices import copyright_file

from kvorum.cli.table import Table
from kvorum.devtools.lab.guest.packages import FetchFailed, run
from kvorum.devtools.lab.rootfs import BUILD_S

HERE = REPOSITORY / "packaging"
BARE = ("pvereport", "pveversion")
"""Programs without subcommands. They get no shell completion."""
ALWAYS = ("pvecm", "pvesh", "qm", *BARE)
"""Commands to install in addition to those in ``cli/commands.json``."""


def main() -> int:
    """Builds the package, and prints its path or the error."""
    try:
        print(build(REPOSITORY / "dist"))
    except FetchFailed as error:
        print(f"make deb: {error}", file=sys.stderr)
        return 1
    return 0


def build(target: Path, compression: Sequence[str] = ("-Zzstd", "-z9")) -> Path:
    """Build the package into ``target`` and return its path. Raises ``FetchFailed``.

    ``compression`` are options of dpkg-deb(1).
    """
    version = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]["version"]
    os.environ["SOURCE_DATE_EPOCH"] = str(epoch())
    os.umask(0o022)
    with tempfile.TemporaryDirectory(prefix="kvorum-deb-") as scratch:
        content = Path(scratch) / "content"
        content.mkdir(mode=0o755)
        install(content)
        add_files(content, version)
        add_control(content, version)
        date(content)
        target.mkdir(exist_ok=True)
        deb = target / f"kvorum_{version}_amd64.deb"
        unfinished = deb.with_suffix(".unfinished")
        run(
            ["dpkg-deb", "--root-owner-group", *compression, "--build", str(content), str(unfinished)],
            BUILD_S,
        )
        unfinished.rename(deb)
        for old in target.glob("kvorum_*_amd64.deb"):
            if old != deb:
                old.unlink()  # so that `apt install ./dist/kvorum_*.deb` matches only one file
    return deb


def epoch() -> int:
    """Returns the timestamp for all files of the package: SOURCE_DATE_EPOCH, or else the commit's time."""
    if given := os.environ.get("SOURCE_DATE_EPOCH"):
        return int(given)
    try:
        return int(run(["git", "-C", str(REPOSITORY), "log", "-1", "--format=%ct"], BUILD_S))
    except FetchFailed:  # git is missing, or this is no clone
        return 1_700_000_000


def add_files(content: Path, version: str) -> None:
    """Adds the units, commands and documentation."""
    for source in sorted((HERE / "units").iterdir()):
        put(content / "usr/lib/systemd/system" / source.name, source.read_text())
    put(content / "usr/lib/tmpfiles.d/kvorum.conf", (HERE / "kvorum.tmpfiles").read_text())
    put(content / "usr/lib/modprobe.d/kvorum-vhost.conf", (HERE / "kvorum-vhost.conf").read_text())
    put(content / "usr/lib/systemd/sleep.conf.d/kvorum.conf", (HERE / "kvorum-sleep.conf").read_text())
    put(
        content / "usr/lib/udev/rules.d/59-kvorum-guest-disks.rules",
        (HERE / "kvorum-guest-disks.rules").read_text(),
    )
    put(
        content / "usr/share/kvorum/corosync.conf.d/kvorum.conf", (HERE / "corosync-drop-in.conf").read_text()
    )
    for script, folder in (
        ("hook", "hooks"),
        *((each, f"scripts/{each}") for each in ("init-top", "local-block")),
    ):
        text = (HERE / "initramfs" / script).read_text()
        put(content / "usr/share/initramfs-tools" / folder / "kvorum-pci", text, 0o755)
    for unit in ("networking", "lxc", "lxc-net"):
        drop_in = (HERE / f"{unit}-drop-in.conf").read_text()
        put(content / f"usr/lib/systemd/system/{unit}.service.d/kvorum.conf", drop_in)
    put(content / "usr/share/kvorum/prometheus-alerts.yml", (HERE / "prometheus-alerts.yml").read_text())
    for script in ("add-uefi-loader", "code-copies", "start-lxc"):
        put(content / "usr/share/kvorum" / script, (HERE / script).read_text(), 0o755)
    modules = content / MODULES / "kvorum"
    put(
        content / "usr/share/kvorum/before_move.py",
        (modules / "workflows/pve_import/before_move.py").read_text(),
        0o755,
    )
    table = json.loads((modules / "cli/commands.json").read_text())["commands"]
    put(content / "usr/share/kvorum/completion.bash", (modules / "cli/completion.bash").read_text())
    completions = content / "usr/share/bash-completion/completions"
    completions.mkdir(parents=True)
    for command in sorted({*ALWAYS, *table}):
        call = f"from kvorum.cli.start import start\nstart({command!r})\n"
        put(content / "usr/sbin" / command, f"#!/{HOME}/bin/python -I\n{call}", 0o755)
        if command not in BARE:
            # bash-completion looks for the command's name
            (completions / command).symlink_to("../../kvorum/completion.bash")
    own = f"#!/{HOME}/bin/python -I\nfrom kvorum.cli.kvorum import main\nmain()\n"
    put(content / "usr/bin/kvorum", own, 0o755)
    commands = Table.load(modules / "cli/commands.json")
    for program, page in manual.pages(commands, version, kvorum_manual.commands()).items():
        packed(content / f"usr/share/man/man{manual.SECTION}/{program}.{manual.SECTION}.gz", page)
    put(content / "usr/share/lintian/overrides/kvorum", (HERE / "debian/lintian-overrides").read_text())
    put(
        content / "etc/apt/apt.conf.d/52kvorum-unattended-upgrades",
        (HERE / "kvorum-unattended-upgrades.conf").read_text(),
    )
    put(content / "etc/pam.d/kvorum", (HERE / "kvorum.pam").read_text())
    put(content / "etc/needrestart/conf.d/kvorum.conf", (HERE / "kvorum-needrestart.conf").read_text())
    documents = content / "usr/share/doc/kvorum"
    put(documents / "copyright", copyright_file((HERE / "debian/copyright").read_text(), content, MODULES))
    entry = (HERE / "debian/changelog.in").read_text().replace("@VERSION@", version)
    packed(documents / "changelog.gz", entry)
    # The manual and the pages that it links to.
    linked = (REPOSITORY / name for name in ("README.md", "CHANGELOG.md", "CONTRIBUTING.md"))
    for page in (*linked, *REPOSITORY.glob("docs/**/*.md")):
        put(documents / page.relative_to(REPOSITORY), page.read_text())


def add_control(content: Path, version: str) -> None:
    """Adds the control files and the maintainer scripts."""
    files = sorted(path for path in content.rglob("*") if path.is_file() and not path.is_symlink())
    configured = [path for path in files if content / "etc" in path.parents]
    size_kib = sum(-(-path.stat().st_size // 1024) for path in files)
    control = (HERE / "debian/control.in").read_text()
    control = control.replace("@VERSION@", version).replace("@SIZE@", str(size_kib))
    put(content / "DEBIAN/control", re.sub(r"^#.*\n", "", control, flags=re.MULTILINE))
    sums = [
        f"{hashlib.md5(path.read_bytes()).hexdigest()}  {path.relative_to(content)}\n"
        for path in files
        if path not in configured
    ]
    put(content / "DEBIAN/md5sums", "".join(sums))
    put(content / "DEBIAN/conffiles", "".join(f"/{path.relative_to(content)}\n" for path in configured))
    for script in ("preinst", "postinst", "prerm", "postrm"):
        put(content / "DEBIAN" / script, (HERE / "debian" / script).read_text(), 0o755)


def date(content: Path) -> None:
    """Sets the timestamps of all files to ``epoch()``, even on older files that come from the cache."""
    seconds = epoch()
    for path in (content, *content.rglob("*")):
        os.utime(path, (seconds, seconds), follow_symlinks=False)


def put(path: Path, text: str, mode: int = 0o644) -> None:
    """Writes a file of the package with this mode, regardless of the umask."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def packed(path: Path, text: str) -> None:
    """Writes a gzip file of the package, without a timestamp."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(gzip.compress(text.encode(), 9, mtime=0))


if __name__ == "__main__":
    sys.exit(main())
