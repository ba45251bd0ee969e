"""Tests that configurations written by hand or by other systems can be read.

An edit must keep all bytes outside the edited settings.
"""

from __future__ import annotations

import codecs
import random
from pathlib import Path

import pytest

from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.vm_config import VmConfig, options
from kvorum.store import File, Write

PATH = "nodes/n1/qemu-server/450.conf"
CARD = "virtio=BC:24:11:00:00:01,bridge=vmbr0"
KEY = "ssh-ed25519%20AAAAC3NzaC1lZDI1NTE5AAAAIJ0PUEJqDyHxNrH2fZqKpNn0XoXN1dGqRrRsmmwZbJ2h%20a%0A"
PLAIN = f"""#Server im Buero
boot: order=scsi0;net0
cores: 2
memory: 128
name: web1
net0: {CARD}
onboot: 1
scsi0: local:450/vm-450-disk-0.qcow2,size=1G
tags: a;b

[PENDING]
memory: 256

[before]
#a snapshot
cores: 1
snaptime: 1700000000
"""

HARMLESS = {
    "an unknown key": b"onbot: 1\n",
    "an unknown key of another version": b"x-new-thing: a=1,,b\n",
    "an empty boot order": b"boot: \n",
    "an empty snippet": b"cicustom:  \n",
    "nothing but commas": b"startup: ,,\n",
    "empty parts": b"net1: virtio=BC:24:11:00:00:02,,bridge=vmbr0,\n",
    "a Windows user": b"ciuser: Administrator\n",
    "a user with a dot": b"ciuser: max.muster\n",
    "name servers with a comma": b"nameserver: 192.0.2.1,192.0.2.2\n",
    "a key with options": b"sshkeys: from%3D%22192.0.2.0%2F24%22%20" + KEY.encode() + b"\n",
    "a tag and a separator": b"tags: web;\n",
    "a wrong tag": b"tags: w!b\n",
    "a key that stands twice": b"sockets: 1\nsockets: 2\n",
    "a boolean in words": b"tablet: Yes\n",
    "blanks of all kinds": b"sockets\t:\xc2\xa02\xe2\x80\x8b \t\n",
    "a comment that is indented": b"  # more\n",
    "Latin-1 notes": b"#B\xfcro\n",
    "notes with a line separator": b"#one\xe2\x80\xa8two\xc2\x85three\x0bfour\x0cfive\rsix\n",
    "Latin-1 in an unknown key": b"ort: K\xf6ln\n",
    "a line of blanks": b" \t \n",
    "prose": b"remember to update this\n",
}
"""Lines written by hand or by other systems that don't prevent a guest from starting."""

OBSTACLES = {
    "a disk with a wrong option": (b"scsi1: local:450/vm-450-disk-1.raw,cache=fast\n", "scsi1"),
    "a disk with a word too much": (b"scsi1: local:450/vm-450-disk-1.raw,ssd\n", "scsi1"),
    "a disk on no storage": (b"scsi1: vm-450-disk-1.raw\n", "scsi1"),
    "a disk in capitals": (b"SCSI1: local:450/vm-450-disk-1.raw\n", "SCSI1"),
    "a disk without a colon": (b"scsi1 local=450/vm-450-disk-1.raw\n", "correct the line"),
    "a card of no model": (b"net1: wifi,bridge=vmbr0\n", "net1"),
    "no limit": (b"cpulimit: some\n", "cpulimit"),
    "two disks of one key": (
        b"scsi1: local:450/vm-450-disk-1.raw\nscsi1: local:450/vm-450-disk-2.raw\n",
        "scsi1",
    ),
}
"""Lines that block a start, because the guest would lack something if they were ignored."""

CHANGES = {
    "agent": "1", "boot": "order=net0", "ciuser": "eva", "cores": "4", "description": "neu", "memory": "512",
    "name": "db", "nameserver": "192.0.2.9", "net0": "virtio=BC:24:11:00:00:09,bridge=vmbr1", "onboot": "0",
    "scsi0": "local:450/vm-450-disk-9.raw,size=2G", "sockets": "4", "startup": "order=1", "tablet": "0",
    "tags": "x", "vga": "std",
}  # fmt: skip


def read(data: bytes) -> VmConfig:
    return VmConfig.parse(450, File(PATH, data, 7, 0.0).text, PATH, 7)


def written(config: VmConfig) -> bytes:
    return Write.of(PATH, config.document.render()).data


def with_line(line: bytes) -> bytes:
    return PLAIN.encode().replace(b"memory: 128\n", b"memory: 128\n" + line, 1)


def other_lines(data: bytes, *keys: str) -> list[bytes]:
    """Returns a configuration's lines without the settings ``keys``.

    Everything from ``[PENDING]`` on is returned unfiltered, as the last element.
    """
    main, title, rest = data.partition(b"[PENDING]")
    starts = [f"{key}:".encode() for key in keys if key != "description"]
    remaining = [
        line
        for line in main.split(b"\n")
        if not any(line.replace(b"\t", b"").startswith(start) for start in starts)
        and not ("description" in keys and line.strip().startswith(b"#"))
    ]
    return [*remaining, title + rest]


@pytest.mark.parametrize("line", HARMLESS.values(), ids=HARMLESS)
@pytest.mark.parametrize("key", CHANGES)
def test_a_change_keeps_every_other_byte(line: bytes, key: str) -> None:
    data = with_line(line)
    config = read(data)
    assert written(config) == data
    changed = config.edit({key: CHANGES[key]})
    again = read(written(changed))
    if key == "description":
        assert again.document.description == "neu\n"
    else:
        assert again.settings[key] == CHANGES[key]
    assert other_lines(written(changed), key) == other_lines(data, key)
    after_deletion = read(written(changed.edit({}, frozenset({key}))))
    assert key not in after_deletion.settings and other_lines(written(after_deletion), key) == other_lines(
        data, key
    )


@pytest.mark.parametrize("line", HARMLESS.values(), ids=HARMLESS)
def test_one_odd_line_disables_only_itself(line: bytes) -> None:
    plain, config = read(PLAIN.encode()), read(with_line(line))
    config.check_complete()
    key = line.partition(b":")[0].decode("latin-1").strip()
    assert {k: v for k, v in config.settings.items() if k != key} == {
        k: v for k, v in plain.settings.items() if k != key
    }
    assert config.document.sections == plain.document.sections


@pytest.mark.parametrize(("line", "message"), OBSTACLES.values(), ids=OBSTACLES)
def test_a_guest_does_not_start_if_a_required_line_is_invalid(line: bytes, message: str) -> None:
    config = read(with_line(line))
    with pytest.raises(GuestConfigError, match=f"VM 450 can't start: {PATH} line 5: .*{message}"):
        config.check_complete()
    assert config.memory_mib == 128, "everything else is read"
    assert written(config.edit({"cores": "4"})) == with_line(line).replace(b"cores: 2", b"cores: 4")
    if message in ("scsi1", "net1", "cpulimit"):
        assert written(config.edit({}, frozenset({message}))) == PLAIN.encode()


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_all_usual_file_encodings_give_the_same_configuration(encoding: str, end: str) -> None:
    text = PLAIN.replace("Buero", "Büro")
    plain, data = read(text.encode()), text.replace("\n", end).encode(encoding)
    config = read(data)
    assert (config.settings, config.faults) == (plain.settings, ())
    assert config.document.description == "Server im Büro\n"
    assert config.document.section_description("before") == "a snapshot\n"
    assert config.pending.changes == {"memory": "256"}
    changed = config.edit({"agent": "1", "cores": "4"}).with_pending(config.pending.revert({"memory"}))
    expected = text.replace("cores: 2", "cores: 4").replace("\nboot:", "\nagent: 1\nboot:")
    expected = expected.replace("[PENDING]\nmemory: 256\n\n", "")
    assert written(changed) == expected.replace("\n", end).encode(encoding)


def test_any_mix_of_odd_lines_stays_through_any_changes() -> None:
    for seed in range(300):
        rng = random.Random(seed)
        lines = PLAIN.encode().partition(b"\n[PENDING]")[0].split(b"\n")[:-1]
        odd_lines = rng.sample([line.rstrip(b"\n") for line in HARMLESS.values()], 5)
        for line in odd_lines:
            lines.insert(rng.randrange(len(lines) + 1), line)
        data = b"".join(line + rng.choice([b"\n", b"\r\n", b" \n"]) for line in lines)
        data = rng.choice([b"", codecs.BOM_UTF8]) + data.removesuffix(rng.choice([b"", b"\n"]))
        config = read(data)
        assert written(config) == data, f"seed {seed}"
        keys = rng.sample(sorted(CHANGES), 3)
        changed = config.edit({key: CHANGES[key] for key in keys})
        again = read(written(changed))
        for key in keys:
            assert key == "description" or again.settings[key] == CHANGES[key], f"seed {seed}: {key}"
        for line in odd_lines:
            key = line.partition(b":")[0].decode("latin-1").strip()
            if key not in keys and not line.strip().startswith(b"#") and line.strip():
                assert line in written(changed), f"seed {seed}: {line!r}"


def test_adding_and_removing_a_section_leaves_the_file_unchanged() -> None:
    for data in (
        PLAIN.encode(),
        b"cores: 1",
        b"cores: 1\r\n\r\n\r\n",
        b"",
        b"#B\xfcro\n[a]\nx\n\n[b]\ny: 1\n",
    ):
        config = read(data)
        with_section = config.with_document(config.document.with_section("new", {"cores": "1"}, "notes"))
        assert read(written(with_section)).document.section_description("new") == "notes\n"
        without_section = with_section.with_document(with_section.document.with_section("new", {}))
        assert written(without_section).removesuffix(b"\n") == data.removesuffix(b"\n")


def test_a_change_of_a_section_keeps_its_other_lines() -> None:
    data = PLAIN.encode().replace(b"cores: 1\n", b"cores:1 \nodd line\nort: K\xf6ln\n")
    config = read(data)
    settings = {key: setting.value for key, setting in config.document.settings("before").items()}
    after = config.document.with_section("before", {"cores": "1", "agent": "1", **settings}, "a snapshot")
    assert Write.of(PATH, after.render()).data == data.replace(b"odd line", b"agent: 1\nodd line")


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ("onboot: yes", 1), ("onboot: True", 1), ("numa: off", 0), ("template: on", 1), ("kvm: 1", 1),
        ("cores: 2", 2), ("sockets: 02", 2), ("balloon: 0", 0), ("cpuunits: 100", 100), ("cpulimit: 2", 2),
        ("cpulimit: 0.5", 0.5), ("memory: 64", "64"), ("tags: b,a a", "a;b"), ("tags: b; a;", "a;b"),
        ("nameserver: 192.0.2.1,192.0.2.2", "192.0.2.1 192.0.2.2"), ("hotplug: disk;network", "disk,network"),
        ("agent: yes,fstrim_cloned_disks=on", "yes,fstrim_cloned_disks=1"),
        ("net0: virtio=BC:24:11:00:00:01,firewall=true,", "virtio=BC:24:11:00:00:01,firewall=1"),
    ],
)  # fmt: skip
def test_a_value_has_one_spelling_and_its_type(typed: str, expected: object) -> None:
    key = typed.partition(":")[0]
    actual = options.SCHEMA.shown(key, read(typed.encode()).settings[key])
    assert (actual, type(actual)) == (expected, type(expected))


def test_an_invisible_character_in_a_message_is_named() -> None:
    assert "'1<U+200B>2'" in read("cores: 1\u200b2\n".encode()).fault_summary


def test_unreadable_guards_stay_in_force() -> None:
    config = read(b"lock: forever\nprotection: ja\ntemplate: ja\n")
    assert (config.lock, config.flag("protection"), config.template) == ("forever", True, True)


def test_volumes_stay_known_despite_invalid_drive_options(tmp_path: Path) -> None:
    config = read(b"scsi0: local:450/vm-450-disk-0.raw,size=much,ssd,ro=perhaps\n")
    disk = config.disks["scsi0"]
    assert (disk.file, disk.size_bytes, disk.flag("ro")) == ("local:450/vm-450-disk-0.raw", None, False)
    assert str(disk) == "local:450/vm-450-disk-0.raw,size=much,ssd,ro=perhaps"
