"""Tests booting a guest from an uploaded ISO image, and changing the image while the guest runs.

The images must keep their owner and mode.
"""

from __future__ import annotations

import io
import json
from typing import TYPE_CHECKING
from urllib.parse import quote

import pycdlib
import pytest
from lab_guest import wait_count
from lab_login import log_in, send

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(240)

_PRINT_LOOP = bytes.fromhex(
    "fc"  # cld
    "e80000 5b"  # call the next instruction; pop bx (the address of this code)
    "83c323"  # add bx, 0x23 (the address of the text)
    "0e 1f"  # push cs; pop ds
    "89de"  # again: mov si, bx
    "ac 84c0 7412"  # character: lodsb; test al, al; jz rest
    "88c4 bafd03"  # mov ah, al; mov dx, 0x3fd
    "ec a820 74fb"  # free: in al, dx; test al, 0x20; jz free
    "baf803 88e0 ee"  # mov dx, 0x3f8; mov al, ah; out dx, al
    "ebe9"  # jmp character
    "fb f4 ebe3"  # rest: sti; hlt; jmp again
)
"""Machine code that prints a text on the first serial port at each timer tick. The text follows the code."""


def boot_code(number: int) -> bytes:
    """Returns position-independent BIOS boot code that prints "count NUMBER" forever."""
    return _PRINT_LOOP + b"count %d\r\n\0" % number


def bootable(number: int) -> bytes:
    """Returns an ISO image (El Torito, no emulation) that boots ``boot_code``."""
    disc, written = pycdlib.PyCdlib(), io.BytesIO()
    disc.new()
    code = boot_code(number).ljust(2048, b"\0")
    disc.add_fp(io.BytesIO(code), len(code), "/BOOT.;1")
    disc.add_eltorito("/BOOT.;1", bootcatfile="/BOOT.CAT;1")
    disc.write_fp(written)
    disc.close()
    return written.getvalue()


def upload(cluster: Cluster, name: str, content: bytes) -> None:
    """Put an image on n1's storage the way the page does."""
    data = json.loads(log_in(cluster, "n1", cluster.lab.password)[2])["data"]
    line = '--line\r\nContent-Disposition: form-data; name="{}"\r\n\r\n'
    file = line.format("content") + "iso\r\n" + line.format(f'filename"; filename="{name}')
    body = file.encode() + content + b"\r\n--line--\r\n"
    headers = {
        "Content-Type": "multipart/form-data; boundary=line",
        "Cookie": f"PVEAuthCookie={quote(data['ticket'], safe='')}",
        "CSRFPreventionToken": data["CSRFPreventionToken"],
    }
    status, reason, answer = send(
        cluster, "n1", "POST", "/api2/json/nodes/n1/storage/local/upload", body, **headers
    )
    assert status == 200, reason
    task = f"pvesh get /nodes/n1/tasks/{json.loads(answer)['data']}/status --output-format json"
    cluster.until("n1", f"{task} | grep -q stopped")
    assert '"OK"' in cluster.run_ok("n1", "sh", "-c", task)


def test_a_guest_boots_from_an_uploaded_iso_that_keeps_its_owner_and_mode(
    cluster: Cluster, guest: GuestFactory
) -> None:
    for number in (17, 18):
        upload(cluster, f"boot{number}.iso", bootable(number))
    images = [f"/var/lib/vz/template/iso/boot{number}.iso" for number in (17, 18)]
    before = cluster.run_ok("n1", "stat", "--format", "%U %a", *images)
    vmid = guest(
        "n1", "--ide2", "local:iso/boot17.iso,media=cdrom", "--boot", "order=ide2", "--serial0", "socket"
    )
    cluster.run_ok("n1", "qm", "start", str(vmid))
    assert wait_count(cluster, "n1", vmid) == 17
    cluster.run_ok("n1", "qm", "set", str(vmid), "--ide2", "local:iso/boot18.iso,media=cdrom")
    cluster.run_ok("n1", "qm", "reset", str(vmid))
    cluster.until("n1", f"ls -l /proc/{cluster.pid('n1', vmid)}/fd | grep -q boot18.iso")
    opened = cluster.run_ok("n1", "ls", "-l", f"/proc/{cluster.pid('n1', vmid)}/fd")
    assert "boot17.iso" not in opened
    cluster.run_ok("n1", "qm", "stop", str(vmid))
    cluster.run_ok("n1", "qm", "start", str(vmid))
    assert wait_count(cluster, "n1", vmid) == 18
    assert cluster.run_ok("n1", "stat", "--format", "%U %a", *images) == before
