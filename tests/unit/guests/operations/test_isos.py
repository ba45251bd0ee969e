"""Tests how the system on an ISO image is recognized. The database is made up, in osinfo-db's format."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from sample_iso import iso

from kvorum.guests.operations.vm.images import iso_header, osinfo
from kvorum.guests.operations.vm.images.iso_systems import System, recognize

_ENTRY = """<libosinfo><os><short-id>{0}</short-id><name xml:lang="xx">?</name><name>{1}</name>
<family>{2}</family><release-date>{3}</release-date><media arch="x86_64"><iso>{4}</iso></media>
<resources arch="all"><minimum><ram>3221225472</ram><storage>1</storage></minimum>
<recommended><storage>20000000000</storage></recommended></resources></os></libosinfo>"""
_ENTRIES = (
    ("tern1", "Tern OS 1", "linux", "2020-01-01", "<volume-id>^TERN</volume-id>"),
    ("tern2", "Tern OS 2", "linux", "2021-01-01", "<volume-id>^TERN_2</volume-id>"),
    ("sized", "Sized", "haiku", "", "<volume-id>CDROM</volume-id><volume-size>4096</volume-size>"),
    ("win7", "Old Windows", "winnt", "2009-01-01", "<volume-id>^SEVEN_</volume-id>"),
    ("win10", "New Windows", "winnt", "2015-01-01", "<volume-id>^TEN_</volume-id>"),
    ("damaged", "Damaged", "linux", "", "<volume-id>(</volume-id>"),
    ("cut", "<", "", "", ""),
)


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(osinfo, "FOLDER", tmp_path / "os")


def system(tmp_path: Path, content: bytes, name: str = "a.iso") -> System:
    (tmp_path / name).write_bytes(content)
    return recognize(name, *iso_header.read_all([tmp_path / name]), osinfo.media())


@pytest.mark.parametrize(
    ("label", "name", "ostype"),
    [
        ("CCCOMA_X64FRE_EN-US_DV9", "a.iso", "win11"),
        ("CCCOMA_X64FRE_DE-DE_DV9", "Win10_22H2_German_x64v1.iso", "win10"),
        ("CCCOMA_X86FRE_EN-US_DV9", "a.iso", "win10"),
        ("SSS_X64FREE_EN-US_DV9", "en-us_windows_server_2019_x64.iso", "win10"),
        ("SSS_X64FREV_EN-US_DV9", "SW_DVD9_Win_Server_STD_CORE_2019_64Bit.iso", "win10"),
        ("IR5_CCSA_X64FRE_EN-US_DV9", "a.iso", "win8"),
        ("CDROM", "Windows_Server_2012_R2.iso", "win8"),
        ("CDROM", "Windows 7 Ultimate.iso", "win7"),
        ("CDROM", "Win7_Pro.iso", "win7"),
        ("CDROM", "windows_xp_sp3.iso", "wxp"),
        ("WIN98_SE", "windows98se.iso", "other"),
        ("CCCOMA_X64FRE_EN-US_DV9", "win11-instead-of-win7.iso", "win11"),
        ("", "Win11_24H2_English_x64.iso", "win11"),
        ("Debian 13.1.0 amd64 n", "instead-of-windows.iso", "l26"),
        ("OPNSENSE_INSTALL", "a.iso", "other"),
        ("CDROM", "darwin11.iso", ""),
    ],
)
def test_without_the_database_the_label_or_the_name_decides(
    tmp_path: Path, label: str, name: str, ostype: str
) -> None:
    assert system(tmp_path, iso(label), name).ostype == ostype


def test_the_database_gives_the_name_and_the_needs(tmp_path: Path) -> None:
    (vendor := osinfo.FOLDER / "example.org").mkdir(parents=True)
    for entry in _ENTRIES:
        (vendor / f"{entry[0]}.xml").write_text(_ENTRY.format(*entry))
    assert system(tmp_path, iso("TERN_1")) == System("Tern OS 1", "l26", 3072, 19)
    assert system(tmp_path, iso("TERN_2")).title == "Tern OS"
    assert [system(tmp_path, iso("CDROM", blocks)).ostype for blocks in (2, 3)] == ["other", ""]
    assert [system(tmp_path, iso(label)).ostype for label in ("SEVEN_", "TEN_")] == ["win7", "win11"]


@pytest.mark.parametrize(
    ("label", "name", "cpu", "architecture"),
    [
        ("Rocky-10-0-x86_64-dvd", "a.iso", "x86-64-v3", ""),
        ("CentOS-Stream-10-BaseOS-x86_64", "a.iso", "x86-64-v3", ""),
        ("RHEL-10-1-BaseOS-x86_64", "a.iso", "x86-64-v3", ""),
        ("", "AlmaLinux-10.0-x86_64-boot.iso", "x86-64-v3", ""),
        ("AlmaLinux-10-0-x86_64_v2-dvd", "a.iso", "", ""),
        ("Rocky-8-10-x86_64-dvd", "Rocky-8.10-x86_64-dvd1.iso", "", ""),
        ("CentOS 7 x86_64", "CentOS-7-x86_64-DVD-1908.iso", "", ""),
        ("Debian 13.1.0 arm64 n", "a.iso", "", "arm64"),
        ("Fedora-S-dvd-ppc64le-42", "a.iso", "", "ppc64le"),
        ("CCCOMA_A64FRE_EN-US_DV9", "a.iso", "", "A64"),
        ("CDROM", "alpine-virt-3.22.0-aarch64.iso", "", "aarch64"),
        ("Debian 13.1.0 amd64 n", "tools-for-arm64.iso", "", ""),
        ("CDROM", "swarm64.iso", "", ""),
    ],
)
def test_an_image_names_the_processor_that_it_needs(
    tmp_path: Path, label: str, name: str, cpu: str, architecture: str
) -> None:
    found = system(tmp_path, iso(label), name)
    assert (found.cpu, found.other_architecture) == (cpu, architecture)


def test_the_cd_with_the_drivers_is_no_system(tmp_path: Path) -> None:
    assert system(tmp_path, iso("virtio-win-0.1.271")) == System("virtio-win-0.1.271", has_drivers=True)


def test_a_label_is_made_printable_and_other_files_have_none(tmp_path: Path) -> None:
    assert system(tmp_path, iso("\x1b[2J\n\xff" + 99 * "x")).title == "?[2J??" + 26 * "x"
    assert system(tmp_path, b"") == system(tmp_path, iso("x")[:0x8006]) == System("")
    os.mkfifo(tmp_path / "pipe.iso")
    assert iso_header.read_all([tmp_path / "pipe.iso", tmp_path / "gone.iso"]) == 2 * [iso_header.Header()]
