"""Follows the whole tutorial, with a phone, and checks that Kvorum stays calm."""

import base64
import gzip
import json
import subprocess
from collections.abc import Callable
from pathlib import Path

import lab_file_reader
import lab_tutorial
import pytest
from lab_cluster import Cluster, address

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.guest.disk import MIB, Partition, boot_record
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(3600)
NTFY = """
import http.server
class Phone(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/root/phone", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\\n")
        self.send_response(200)
        self.end_headers()
http.server.HTTPServer(("", 8088), Phone).serve_forever()
"""


def leave_the_note(site: Cluster, scratch: Path) -> None:
    """The lab's guest runs from memory, so it writes a third partition with the note."""
    for name, text in {"etc/fstab": "", "home/debian/note": "hello\n"}.items():
        (file := scratch / "root" / name).parent.mkdir(parents=True)
        file.write_text(text)
    subprocess.run(["mkfs.ext4", "-q", "-d", scratch / "root", scratch / "image", "256k"], check=True)
    row = boot_record(b"", (Partition(64 * MIB, MIB, 0x83),))[446:462]
    site.until("n1", "qm guest cmd 100 ping || ! sleep 3", lab_tutorial.WAIT_S)
    for data, place in (((scratch / "image").read_bytes(), "bs=1M seek=64"), (row, "bs=1 seek=478")):
        packed = base64.b64encode(gzip.compress(data)).decode()
        script = f"echo {packed} | base64 -d | zcat | dd of=/dev/sda {place} conv=notrunc,fsync"
        answer = site.run_ok("n1", "qm", "guest", "exec", "100", "--", "sh", "-c", script)
        assert json.loads(answer)["exitcode"] == 0, answer


def warnings(site: Cluster) -> list[str]:
    rows = json.loads(site.run("n1", "pvenode", "problems", "--output-format", "json").stdout)
    return [row["code"] for row in rows if row["severity"] != "notice" and "kvm" not in row["code"]]


def messages(site: Cluster) -> list[str]:
    return [json.loads(line)["title"] for line in site.run("n1", "cat", "/root/phone").stdout.splitlines()]


def test_the_tutorial_ends_with_a_restored_file_three_messages_and_no_warning(
    make_lab: Callable[..., Lab], tmp_path: Path
) -> None:
    site, unread = Cluster(make_lab(Plan(2, plain=1))), lab_tutorial.chapters()

    def follow(*chapters: int) -> None:
        for chapter in chapters:
            for example in unread.pop(chapter):
                lab_tutorial.run(site.lab, example, ntfy=f"http://{address(site.lab, 'n1', 0)}:8088")

    lab_file_reader.offer(site.lab, "n1")
    site.run_ok("n1", "systemd-run", "python3", "-c", NTFY)
    follow(2, 3, 4)
    lab_tutorial.offer_the_labs_guest_as_debian(site)
    follow(5)
    leave_the_note(site, tmp_path)
    follow(6, 7)
    assert warnings(site) == []
    earlier = messages(site)
    site.lab.cut("n2")
    follow(8)
    site.lab.power("n2")
    follow(9, 10)
    assert not unread and warnings(site) == []
    print(earlier, later := messages(site)[len(earlier) :])
    lost, rescued, back = later
    assert "is lost" in lost and "100" in rescued and "is back" in back
