"""Tests that file names on a command line are relative to the working directory."""

from __future__ import annotations

from pathlib import Path
from urllib.parse import quote

import pytest

from kvorum.cli.failures import UsageFailure
from kvorum.cli.file_parameters import resolve_files


@pytest.fixture(autouse=True)
def workdir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/home/eva")
    (tmp_path / "odd:name.img").touch()
    (tmp_path / "key.pub").write_text("ssh-ed25519 AAAA eva\n")
    return tmp_path


@pytest.mark.parametrize(
    ("program", "name", "value", "expected"),
    [
        ("qm", "source", "image.img", "HERE/image.img"),
        ("qm", "source", "./../image.img", "ABOVE/image.img"),
        ("qm", "source", "~/image.img", "/home/eva/image.img"),
        ("qm", "source", "/mnt/image.img", "/mnt/image.img"),
        ("qm", "source", "local:import/image.img", "local:import/image.img"),
        ("qm", "source", "odd:name.img", "HERE/odd:name.img"),
        ("qm", "manifest", "appliance.ovf", "HERE/appliance.ovf"),
        ("qm", "scsi0", "local:0,import-from=foo.img,ssd=1", "local:0,import-from=HERE/foo.img,ssd=1"),
        (
            "qm",
            "efidisk0",
            "import-from=local:9/x.raw,file=local:0",
            "import-from=local:9/x.raw,file=local:0",
        ),
        ("qm", "description", "no import here", "no import here"),
        ("pvecm", "key", "id_ed25519", "HERE/id_ed25519"),
        ("pvesm", "source", "nas:/export", "nas:/export"),
        ("pvesm", "path", "images", "images"),
        ("pveum", "path", "vms/100", "vms/100"),
        ("pveum", "capath", "ca.pem", "HERE/ca.pem"),
        ("vzdump", "dumpdir", ".", "HERE"),
        ("vzdump", "script", "./hook.sh", "HERE/hook.sh"),
    ],
)
def test_a_file_is_named_absolutely_to_the_daemon(
    workdir: Path, program: str, name: str, value: str, expected: str
) -> None:
    expected_value = expected.replace("HERE", str(workdir)).replace("ABOVE", str(workdir.parent))
    assert resolve_files(program, {name: value}) == {name: expected_value}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_a_file_is_read_in_any_usual_encoding(workdir: Path, encoding: str) -> None:
    (workdir / "windows.pub").write_bytes("ssh-ed25519 AAAA müller@büro\r\n".encode(encoding))
    expected = "ssh-ed25519 AAAA müller@büro\r\n"
    assert resolve_files("qm", {"sshkeys": "windows.pub"}) == {"sshkeys": quote(expected, safe="")}
    assert resolve_files("pvenode", {"certificates": "windows.pub"}) == {"certificates": expected}


def test_keys_are_read_from_their_file() -> None:
    assert resolve_files("qm", {"sshkeys": "key.pub"}) == {"sshkeys": "ssh-ed25519%20AAAA%20eva%0A"}
    with pytest.raises(UsageFailure, match=r"can't read the file 'gone\.pub': No such file"):
        resolve_files("qm", {"sshkeys": "gone.pub"})


@pytest.mark.parametrize("program", ["qm", "pct"])
def test_the_source_of_single_files_is_a_file_or_a_guest_but_no_bare_id(program: str) -> None:
    assert resolve_files(program, {"archive": "a.tar"}) == {"archive": str(Path.cwd() / "a.tar")}
    for source in ("100", "100:before", "local:backup/a.tar"):
        assert resolve_files(program, {"archive": source}) == {"archive": source}
    with pytest.raises(UsageFailure, match="write VMID:backup-20260313-210004"):
        resolve_files(program, {"archive": "backup-20260313-210004"})
