"""Reads what publishers say about their images: lists of files, and files of checksums. Does no I/O."""

from __future__ import annotations

import fnmatch
import html
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from urllib.parse import quote, unquote, urljoin, urlsplit

from kvorum.core import plain_text
from kvorum.core.limited import decode_json

CHECKSUM = "[0-9a-fA-F]{128}|[0-9a-fA-F]{64}"
_PLAIN = re.compile(rf"(?P<sum>{CHECKSUM})(?:[ \t]++\*?(?P<name>.+))?")
_TAGGED = re.compile(rf"SHA2?-?(?:256|512) ?\((?P<name>.+)\) ?= ?(?P<sum>{CHECKSUM})")
_LINK = re.compile(r"""href=["']?([^"'\s<>]{1,2000})""", re.IGNORECASE)
_PRERELEASE = re.compile(r"[._-](?:alpha|beta|rc|prerelease)\d*[._-]", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Release:
    """One published file. ``checksum`` is in small hexadecimal digits, or "" if it is not known yet."""

    url: str
    checksum: str = ""

    @property
    def file(self) -> str:
        """The file's name."""
        return unquote(urlsplit(self.url).path.rpartition("/")[2])

    @property
    def algorithm(self) -> str:
        """The name of the checksum's hash function."""
        return "sha256" if len(self.checksum) == 64 else "sha512"

    def beside(self, address: str) -> str:
        """Returns the URL of a related file. ``address`` may be relative, and may contain ``{file}``."""
        return urljoin(self.url, address.replace("{file}", quote(self.file)))


def newest(data: bytes, url: str, patterns: Sequence[str]) -> Release | None:
    """Returns the file with the highest version that matches a pattern, from the list at ``url``.

    Pre-releases don't count. Among equal versions, the earlier pattern wins. Raises ``ValueError``.
    """
    listed = [each for each in _listed(data, url) if not _PRERELEASE.search(each.file)]
    found = (each for pattern in patterns for each in listed if fnmatch.fnmatchcase(each.file, pattern))
    return max(found, key=lambda each: [*map(int, re.findall(r"[0-9]{1,18}", each.file))], default=None)


def checksum_in(data: bytes, file: str) -> str:
    """Returns a file's checksum from the output of sha256sum(1) or sha512sum(1), or "" if it has none.

    A checksum without a name counts if it is the only one.
    """
    lines = plain_text.split_bom(plain_text.decode(data))[1].splitlines()
    matches = (_PLAIN.fullmatch(line) or _TAGGED.fullmatch(line) for line in map(str.strip, lines))
    sums = [
        ((each["name"] or "").strip().removeprefix("./"), each["sum"].lower()) for each in matches if each
    ]
    return next((each for name, each in sums if name == file or (not name and len(sums) == 1)), "")


def _listed(data: bytes, url: str) -> Iterator[Release]:
    for link, checksum in _links(data):
        try:
            address = urljoin(url, link)
            scheme = urlsplit(address).scheme
        except ValueError:
            continue
        if scheme in ("http", "https"):
            yield Release(address, checksum.lower() if re.fullmatch(CHECKSUM, checksum) else "")


def _links(data: bytes) -> Iterator[tuple[str, str]]:
    """Yields each file's address and checksum from a directory listing, Fedora's list or GitHub's release."""
    if not data.lstrip().startswith((b"[", b"{")):
        yield from ((html.unescape(link), "") for link in _LINK.findall(data.decode(errors="replace")))
        return
    document = decode_json(data)
    rows = document.get("assets") if isinstance(document, dict) else document
    for row in rows if isinstance(rows, list) else ():
        if isinstance(row, dict) and isinstance(
            link := row.get("link", row.get("browser_download_url")), str
        ):
            yield link, str(row.get("sha256", row.get("digest"))).rpartition(":")[2]
