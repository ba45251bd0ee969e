"""A fake ``zfs`` program on plain directories, with the real one's error messages.

It implements the commands that the zfspool storage uses. ``install`` puts it first in PATH. The pools' state
is a JSON file next to the program.
"""

from __future__ import annotations

import fcntl
import json
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import pytest

POOL_BYTES = 1 << 30


def install(folder: Path, monkeypatch: pytest.MonkeyPatch, *pools: str) -> Path:
    """Installs the fake with these pools. Returns the directory below which they are mounted."""
    folder.mkdir()
    (folder / "lock").touch()  # a late call must not create it while a test removes the folder
    state = {pool: {"mounted": True, "mountpoint": str(folder / pool), "created": 1000} for pool in pools}
    (folder / "state.json").write_text(json.dumps(state))
    for pool in pools:
        (folder / pool).mkdir()
    program = folder / "zfs"
    program.write_text(
        f"#!/usr/bin/python3 -ISs\nimport sys\nsys.path.insert(0, {str(Path(__file__).parent)!r})\n"
        f"import fake_zfs\nsys.exit(fake_zfs.main({str(folder)!r}, sys.argv[1:]))\n"
    )
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(folder), prepend=":")
    return folder


class _Refused(Exception):
    pass


class _Pools:
    """The state of all datasets, by name. A snapshot's content is kept in a hidden directory."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.datasets: dict[str, dict[str, Any]] = json.loads((folder / "state.json").read_text())

    def save(self) -> None:
        (self.folder / "state.json").write_text(json.dumps(self.datasets))

    def require(self, name: str) -> dict[str, Any]:
        if name not in self.datasets:
            raise _Refused(f"cannot open '{name}': dataset does not exist")
        return self.datasets[name]

    def check_name_free(self, verb: str, name: str) -> None:
        if name in self.datasets:
            raise _Refused(f"cannot {verb} '{name}': dataset already exists")
        self.require(name.rpartition("/")[0] if "@" not in name else name.partition("@")[0])

    def directory(self, name: str) -> Path:
        """Returns the directory with a dataset's content. Snapshots and unmounted datasets are hidden."""
        dataset = self.datasets[name]
        hidden = self.folder / "hidden" / name.replace("/", "_")
        return self.folder / name if dataset.get("mounted") else hidden

    def move(self, name: str, **changes: Any) -> None:
        old = self.directory(name)
        self.datasets[name].update(changes)
        new = self.directory(name)
        new.parent.mkdir(exist_ok=True)
        old.rename(new)

    def below(self, name: str) -> list[str]:
        return [n for n in self.datasets if n.startswith((f"{name}/", f"{name}@"))]

    def clones(self, names: list[str]) -> list[str]:
        return [n for n, d in self.datasets.items() if d.get("origin") in names and n not in names]


def main(folder: str, arguments: list[str]) -> int:
    with (Path(folder) / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        return _run_command(_Pools(Path(folder)), arguments)


def _run_command(pools: _Pools, arguments: list[str]) -> int:
    verb, *rest = arguments
    options, names = [], []
    while rest:
        word = rest.pop(0)
        if word in ("-o", "-d", "-b", "-V", "-t", "-s"):
            options.append((word, rest.pop(0)))
        elif word.startswith("-"):
            options.append((word, ""))
        else:
            names.append(word)
    try:
        globals()[f"_{verb}"](pools, names, options)
    except _Refused as error:
        print(error, file=sys.stderr)
        return 1
    pools.save()
    return 0


def _create(pools: _Pools, names: list[str], options: list[tuple[str, str]]) -> None:
    (name,) = names
    pools.check_name_free("create", name)
    properties = dict(value.split("=") for flag, value in options if flag == "-o")
    if int(properties.get("refreservation", 0)) > POOL_BYTES:
        raise _Refused(f"cannot create '{name}': out of space")
    pools.datasets[name] = {"mounted": True, "created": 1000 + len(pools.datasets), **properties}
    pools.directory(name).mkdir()


def _destroy(pools: _Pools, names: list[str], options: list[tuple[str, str]]) -> None:
    (name,) = names
    pools.require(name)
    doomed = [name, *pools.below(name)]
    if len(doomed) > 1 and ("-r", "") not in options:
        raise _Refused(f"cannot destroy '{name}': filesystem has children\nuse '-r' to destroy them")
    if clones := pools.clones(doomed):
        raise _Refused(f"cannot destroy '{name}': filesystem has dependent clones\n{clones[0]}")
    for dataset in doomed:
        shutil.rmtree(pools.directory(dataset))
        del pools.datasets[dataset]


def _snapshot(pools: _Pools, names: list[str], options: list[tuple[str, str]]) -> None:
    (name,) = names
    pools.check_name_free("create snapshot", name)
    pools.datasets[name] = {"created": 1000 + len(pools.datasets), "snapshot": True}
    pools.directory(name).parent.mkdir(exist_ok=True)
    shutil.copytree(pools.directory(name.partition("@")[0]), pools.directory(name))


def _rollback(pools: _Pools, names: list[str], options: list[tuple[str, str]]) -> None:
    (name,) = names
    pools.require(name)
    dataset = name.partition("@")[0]
    snapshots = [n for n in pools.below(dataset) if "@" in n]
    if snapshots[-1] != name:
        raise _Refused(f"cannot rollback to '{name}': more recent snapshots exist\nuse '-r'")
    shutil.rmtree(pools.directory(dataset))
    shutil.copytree(pools.directory(name), pools.directory(dataset))
    print("drop_caches failed: snapshot permissions cannot be modified", file=sys.stderr)
    pools.save()
    sys.exit(1)


def _clone(pools: _Pools, names: list[str], options: list[tuple[str, str]]) -> None:
    origin, name = names
    pools.require(origin)
    pools.check_name_free("create", name)
    properties = dict(value.split("=") for flag, value in options if flag == "-o")
    pools.datasets[name] = {
        "mounted": True,
        "created": 1000 + len(pools.datasets),
        "origin": origin,
        **properties,
    }
    shutil.copytree(pools.directory(origin), pools.directory(name))


def _rename(pools: _Pools, names: list[str], options: list[tuple[str, str]]) -> None:
    old, new = names
    if pools.require(old).get("mounted"):
        raise _Refused(f"cannot rename '{old}': dataset is busy")
    pools.check_name_free("rename", new)
    for name in [old, *pools.below(old)]:
        new_name = new + name.removeprefix(old)
        directory = pools.directory(name)
        pools.datasets[new_name] = pools.datasets.pop(name)
        directory.rename(pools.directory(new_name))
        for dataset in pools.datasets.values():
            if dataset.get("origin") == name:
                dataset["origin"] = new_name


def _unmount(pools: _Pools, names: list[str], options: list[tuple[str, str]]) -> None:
    if not pools.require(names[0])["mounted"]:
        raise _Refused(f"cannot unmount '{names[0]}': not currently mounted")
    pools.move(names[0], mounted=False)


def _mount(pools: _Pools, names: list[str], options: list[tuple[str, str]]) -> None:
    if pools.require(names[0])["mounted"]:
        raise _Refused(f"cannot mount '{names[0]}': filesystem already mounted")
    pools.move(names[0], mounted=True)


def _set(pools: _Pools, names: list[str], options: list[tuple[str, str]]) -> None:
    change, name = names
    key, _, value = change.partition("=")
    pools.require(name)[key] = value


def _list(pools: _Pools, names: list[str], options: list[tuple[str, str]]) -> None:
    if not names:
        names = [name for name in pools.datasets if "/" not in name and "@" not in name]
    for name in [dataset for top in names if pools.require(top) for dataset in (top, *pools.below(top))]:
        if ("snapshot" in dict(options).get("-t", "")) == ("@" in name):
            print(name)


def _get(pools: _Pools, names: list[str], options: list[tuple[str, str]]) -> None:
    keys, dataset = names
    pools.require(dataset)
    below = pools.below(dataset) if ("-r", "") in options else []
    for name in (dataset, *(n for n in below if "@" not in n)):
        for key in keys.split(","):
            print(f"{name}\t{key}\t{_property(pools, name, key)}")


def _property(pools: _Pools, name: str, key: str) -> str:
    dataset = pools.datasets[name]
    if key == "used":
        return str(sum(f.stat().st_blocks * 512 for f in pools.directory(name).rglob("*") if f.is_file()))
    if key == "mounted":
        return "yes" if dataset["mounted"] else "no"
    fixed = {"type": "filesystem", "available": str(POOL_BYTES), "creation": str(dataset["created"])}
    return fixed.get(key) or str(dataset.get(key, "-"))
