"""Asks apt's library what an upgrade would do, and prints the answer as one line of JSON (``plan.Plan``).

Debian's own Python runs this program, because only that Python has python3-apt. So it imports nothing of
Kvorum. It changes no package. After a failure, it prints ``E: CAUSE`` as apt does. Its arguments are package
files, which count as further sources.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

_IMAGE = re.compile(r"linux-image-(\d.*?)(?:-unsigned|-dbg)?")
_FLAVOUR = re.compile(r"(?:-[a-z][a-z0-9]*)+$")


class Simulation:
    """Marks the packages in memory in the order of an installation: old kernels go, then the rest follows."""

    def __init__(self, apt_pkg: Any, package_files: list[str]) -> None:
        apt_pkg.init()
        for file in package_files:
            apt_pkg.config.set("APT::Sources::With::", file)
        self._apt, self._config = apt_pkg, apt_pkg.config
        cache = apt_pkg.Cache(None)
        self._marks, self._records = apt_pkg.DepCache(cache), apt_pkg.PackageRecords(cache)
        self._packages = sorted((each for each in cache.packages if each.has_versions), key=_name)
        self._installed = [each for each in self._packages if each.current_ver]
        release = Path(self._config.find_dir("Dir"), "proc/sys/kernel/osrelease")
        self._running = release.read_text("utf-8", "replace").strip()

    def plan(self) -> dict[str, object]:
        """Returns what ``apt-get --fix-broken dist-upgrade`` would do after the removal of old kernels."""
        marks, kernels = self._marks, self._remove(list(self._unused_kernels()))
        if marks.broken_count:
            marks.fix_broken()
            marks.minimize_upgrade()
        marks.upgrade(True)
        old = [each for packages in self._remove(kernels) for each in packages]  # the upgrade has reset them
        kept = (each for each in self._installed if marks.is_upgradable(each) and marks.marked_keep(each))
        return {
            "changes": [self._change(each) for each in self._packages if self._is_unpacked(each)],
            "removals": [_name(each) for each in self._installed if marks.marked_delete(each)],
            "kept_back": list(map(_name, kept)),
            "old_kernels": {_name(each): each.current_ver.installed_size for each in old},
            "running_kernel": self._running,
            "archives": self._config.find_dir("Dir::Cache::archives"),
            "keeps_downloads": self._setting("APT::Keep-Downloaded-Packages", default=False),
        }

    def _setting(self, name: str, *, default: bool) -> bool:
        """Returns a flag as the program ``apt`` reads it. Its defaults are not those of ``apt-get``."""
        return bool(self._config.find_b(f"Binary::apt::{name}", self._config.find_b(name, default)))

    def _remove(self, kernels: list[list[Any]]) -> list[list[Any]]:
        """Mark the packages of each kernel for removal, if nothing depends on them. Returns those kernels."""
        marks, removed = self._marks, []
        for packages in kernels:
            broken = marks.broken_count
            for package in packages:
                marks.mark_delete(package)
            if marks.broken_count > broken:
                for package in packages:
                    marks.mark_keep(package)
            else:
                removed.append(packages)
        return removed

    def _unused_kernels(self) -> Iterator[list[Any]]:
        """Yields the unused packages of each version of Linux, such as its image, headers and modules.

        apt protects the running and the newest kernels, and those that were installed by name.
        """
        kinds = "|".join(self._config.value_list("APT::VersionedKernelPackages"))
        if not kinds or not self._setting("APT::Get::AutomaticRemove::Kernels", default=True):
            return
        unused = [
            each
            for each in self._installed
            if self._marks.is_garbage(each) and each.selected_state != self._apt.SELSTATE_HOLD
        ]
        releases = (match[1] for each in unused if (match := _IMAGE.fullmatch(each.name)))
        for version in sorted({_FLAVOUR.sub("", release) for release in releases}):
            if version != _FLAVOUR.sub("", self._running):
                names = re.compile(rf"(?:{kinds})-{re.escape(version)}(?:-[a-z][a-z0-9]*)*")
                yield [each for each in unused if names.fullmatch(each.name)]

    def _is_unpacked(self, package: Any) -> bool:
        marks = self._marks
        if marks.marked_delete(package):
            return False
        is_damaged = package.inst_state == self._apt.INSTSTATE_REINSTREQ and marks.get_candidate_ver(package)
        return bool(is_damaged or not marks.marked_keep(package))

    def _change(self, package: Any) -> dict[str, object]:
        old, new = package.current_ver, self._marks.get_candidate_ver(package)
        source = next((file for file, _ in new.file_list if not file.not_source), None)
        description = ""
        if (translated := new.translated_description) and self._records.lookup(translated.file_list[0]):
            description = "\n".join(line.strip() for line in self._records.long_desc.splitlines())
        return {
            "name": _name(package),
            "old": old.ver_str if old else "",
            "new": new.ver_str,
            "origin": (source and (source.label or source.archive or source.site)) or "localhost",
            "arch": new.arch,
            "section": new.section or "",
            "priority": new.priority_str or "optional",
            "description": description,
            "file": f"{package.name}_{quote(new.ver_str, safe='+').replace('%3A', '%3a')}_{new.arch}.deb",
            "file_bytes": new.size,
            "old_bytes": old.installed_size if old else 0,
            "new_bytes": new.installed_size,
        }


def _name(package: Any) -> str:
    """Returns a package's name, with its architecture only if that is a foreign one."""
    return str(package.get_fullname(True))


def main() -> str | None:
    """Print the plan. Returns the error, if there is one."""
    try:
        import apt_pkg
    except ImportError as error:
        return f"E: apt's library can't be loaded ({error}); run 'apt install --fix-broken python3-apt'"
    try:
        sys.stdout.write(f"{json.dumps(Simulation(apt_pkg, sys.argv[1:]).plan())}\n")
    except (apt_pkg.Error, OSError) as error:  # the library joins its messages, as in "W:one, E:two"
        causes = re.findall(r"(?:^|, )E:(.*?)(?=, [EW]:|$)", str(error), re.DOTALL) or [str(error)]
        return f"E: {' '.join(causes[0].split())}"
    return None


if __name__ == "__main__":
    sys.exit(main())
