"""Decodes hand-edited files and splits them into lines. Encoding the text restores the exact bytes.

    text = decode(data)
    for line in lines(text):
        key, value = key_and_value(line)
    data = encode(text)

All parsers of such files use this module, so the same rules hold for all of them. The parsers ignore a
byte-order mark, as well as blanks and invisible characters at both ends of a line. Only a newline ends a
line. ``str.splitlines`` is not used, because it also splits at U+2028, U+0085, form feed and other characters
that occur in people's notes.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterable

from kvorum.core.errors import ParameterError

BYTE_ORDER_MARK = "\ufeff"
_UTF16 = {
    "\ufeff\u2063\u2063": (codecs.BOM_UTF16_LE, "utf-16-le"),
    "\ufeff\u2064\u2064": (codecs.BOM_UTF16_BE, "utf-16-be"),
}
"""The markers for UTF-16 text, each with the file's first bytes (the BOM) and the encoding's name.

``decode`` prepends a marker to the text of a UTF-16 file. The marker tells ``encode`` to write UTF-16 in the
same byte order. Each marker is U+FEFF followed by two zero-width characters.
"""

_ZERO_WIDTH = (0xAD, 0x180E, *range(0x200B, 0x2010), *range(0x202A, 0x202F), *range(0x2060, 0x206A), 0xFEFF)
"""Zero-width characters: soft hyphen, blanks and joiners, direction marks and the byte-order mark."""
_INVISIBLE = "".join(map(chr, _ZERO_WIDTH))
_STRIP_CHARACTERS = "\0" + _INVISIBLE + "".join(c for c in map(chr, range(0x3001)) if c.isspace())
_UNPRINTABLE = re.compile(rf"[{_INVISIBLE}]|[^\S ]|[\x00-\x1f\x7f-\x9f]|[\udc80-\udcff]")
_ESCAPED_BYTES = re.compile(r"[\udc80-\udcff]+")
_LONE_SURROGATE = re.compile(r"[\ud800-\udc7f\udd00-\udfff]")


def decode(data: bytes) -> str:
    """Decodes a file's bytes. ``encode`` can restore the exact bytes from the result.

    Bytes that are not valid UTF-8 become surrogates. UTF-16 with a byte-order mark ("Unicode" in Windows
    editors) is also supported.
    """
    for marker, (bom, encoding) in _UTF16.items():
        if data.startswith(bom) and len(data) % 2 == 0:
            return marker + data[2:].decode(encoding, "surrogatepass")
    return data.decode("utf-8", "surrogateescape")


def encode(text: str) -> bytes:
    """Encodes a text, and restores the invalid UTF-8 bytes that ``decode`` turned into surrogates.

    Any other surrogate becomes ``?``. Such surrogates can arrive in an API request.
    """
    if text[:3] in _UTF16:
        bom, encoding = _UTF16[text[:3]]
        return bom + text[3:].encode(encoding, "surrogatepass")
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return _LONE_SURROGATE.sub("?", text).encode("utf-8", "surrogateescape")


def split_bom(text: str) -> tuple[str, str]:
    """Splits a text into (byte-order mark, rest). The mark is "" if the text has none.

    For a UTF-16 file, the first item is the marker that ``decode`` has added (see ``_UTF16``).
    """
    end = 3 if text[:3] in _UTF16 else int(text.startswith(BYTE_ORDER_MARK))
    return text[:end], text[end:]


def readable(text: str) -> str:
    """Returns the text in a form fit for display and JSON. Invalid UTF-8 bytes are read as Windows-1252."""
    if text.isascii():
        return text
    return _LONE_SURROGATE.sub(
        "\ufffd", _ESCAPED_BYTES.sub(lambda match: _decode_cp1252(encode(match[0])), text)
    )


def visible(text: str) -> str:
    """Returns the text for an error message, with invisible characters spelled out as in ``<U+00A0>``."""
    return _UNPRINTABLE.sub(lambda match: f"<U+{ord(match[0]):04X}>", readable(text))


def lines(text: str) -> list[str]:
    """Splits a text into lines that keep their newlines, so that joining them restores the text."""
    parts = text.split("\n")
    return [f"{line}\n" for line in parts[:-1]] + ([parts[-1]] if parts[-1] else [])


def with_newlines(text: str) -> str:
    """Converts CR line endings (classic Mac OS) to LF, if the text contains no LF.

    Use this only for files that Kvorum alone reads. Other programs, such as ifupdown and Corosync, read a
    file with CR line endings as one long line.
    """
    return text.replace("\r", "\n") if "\r" in text and "\n" not in text else text


def stripped(line: str) -> str:
    """Returns a line, or a part of one, without blanks and invisible characters at its ends."""
    return line.strip(_STRIP_CHARACTERS) if "\0" in line or not line.isascii() else line.strip()


def indented(line: str) -> bool:
    """Returns whether a line begins with whitespace. A leading byte-order mark is ignored."""
    return split_bom(line)[1][:1].isspace()


def key_and_value(line: str) -> tuple[str, str]:
    """Splits a line into its first word and the rest, both stripped. The rest may be empty."""
    words = stripped(line).split(maxsplit=1)
    return (stripped(words[0]), stripped(words[1])) if len(words) == 2 else ("".join(words), "")


def line_ending(line: str) -> str:
    """Returns CRLF if ``line`` ends with CRLF, else LF. Use it to give new lines the file's line ending."""
    return "\r\n" if line.endswith("\r\n") else "\n"


def _decode_cp1252(data: bytes) -> str:
    """Decodes Windows-1252. Its five undefined bytes are read as Latin-1."""
    return "".join(bytes([byte]).decode("cp1252", "replace").replace("\ufffd", chr(byte)) for byte in data)


def single_line(key: str, text: str) -> str:
    """Returns ``text`` if it is valid as the value of the option ``key``.

    Raises ``ParameterError`` if it contains a line break or another control character. Tabs are allowed.
    """
    if any(ord(character) < 32 and character != "\t" for character in text):
        raise ParameterError({key: "it has several lines or a control character; write a single line"})
    return text


def listed(names: Iterable[str], limit: int = 5) -> str:
    """Returns names for a sentence, such as ``a, b and 3 more``."""
    words = list(names)
    if len(words) > limit:
        words[limit:] = [f"{len(words) - limit} more"]
    return " and ".join(filter(None, (", ".join(words[:-1]), *words[-1:])))


def mib(size_bytes: int) -> str:
    """Returns a size such as ``1.5 MiB``."""
    return f"{size_bytes / (1 << 20):.1f} MiB"
