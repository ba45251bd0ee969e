"""A guest that records its keyboard's scan codes, and a reader that turns them into text as Linux does.

The reader uses libxkbcommon and the system's layouts, so it shares no table with the page.
"""

from __future__ import annotations

import ctypes
from ctypes import c_char_p, c_int, c_size_t, c_void_p

RECORD = 0x8000
"""The address in the guest's memory of the byte 0xFF, which the scan codes follow."""
BOOT_SECTOR = bytes.fromhex(
    "fa 31c0 8ec0 8ed8"  # no interrupts; the segments are 0
    "c70624001f7c a32600"  # the keyboard's interrupt goes to the handler below
    "b0fd e621"  # mask all other interrupts
    "bf0080 fc b0ff aa"  # begin the record
    "fb f4 ebfd"  # sleep
    "e460 aa b020 e620 cf"  # the handler: append the scan code, and acknowledge the interrupt
).ljust(510, b"\0") + bytes.fromhex("55aa")

_EXTENDED, _RELEASED = 0xE0, 0x80
_EXTENDED_KEYS = {0x38: 100}
"""Linux's numbers of the keys that follow ``_EXTENDED``: AltGr. Other keys have their scan code."""
_COMPOSING, _COMPOSED = 1, 2


def text_of(codes: bytes, layout: str, variant: str = "") -> str:
    """Returns the text that scan codes of set 1 type on an XKB layout."""
    library = ctypes.CDLL("libxkbcommon.so.0")

    def call(name: str, *arguments: object, returns: type = c_int) -> int:
        function = getattr(library, f"xkb_{name}")
        function.restype = returns
        return int(function(*arguments) or 0)

    def new(name: str, *arguments: object) -> c_void_p:
        pointer = call(name, *arguments, returns=c_void_p)
        assert pointer, f"xkb_{name} has failed"
        return c_void_p(pointer)

    context = new("context_new", 0)
    names = (c_char_p * 5)(b"evdev", b"pc105", layout.encode(), variant.encode(), b"")
    state = new("state_new", new("keymap_new_from_names", context, names, 0))
    compose = new("compose_state_new", new("compose_table_new_from_locale", context, b"en_US.UTF-8", 0), 0)
    text, buffer = "", ctypes.create_string_buffer(16)
    for before, code in zip(b"\0" + codes, codes, strict=False):
        if code == _EXTENDED:
            continue
        key = 8 + (_EXTENDED_KEYS[code & ~_RELEASED] if before == _EXTENDED else code & ~_RELEASED)
        is_down = not code & _RELEASED
        if is_down and call("compose_state_feed", compose, call("state_key_get_one_sym", state, key)):
            status = call("compose_state_get_status", compose)
            buffer.value = b""
            if status == _COMPOSED:
                call("compose_state_get_utf8", compose, buffer, c_size_t(len(buffer)))
            elif status != _COMPOSING:
                call("state_key_get_utf8", state, key, buffer, c_size_t(len(buffer)))
            text += buffer.value.decode()
        call("state_update_key", state, key, int(is_down))
    return text.replace("\r", "\n")
