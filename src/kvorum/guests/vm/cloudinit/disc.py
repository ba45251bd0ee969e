"""Writes and reads a cloud-init drive's file system: ISO 9660 with Rock Ridge's and Joliet's long names."""

from __future__ import annotations

import contextlib
import io
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

VOLUME_BYTES = 4 << 20
_SIGNATURE = "KVORUM"


@dataclass(frozen=True, slots=True)
class Disc:
    """What ``read_disc`` has found on a drive. The label is empty if the drive has no file system."""

    label: str = ""
    is_ours: bool = False
    """Whether the drive has Kvorum's signature."""
    files: Mapping[str, str] = field(default_factory=dict)


def disc(label: str, files: Mapping[str, str]) -> bytes:
    """Returns an ISO image with the given files. ``files`` maps each file's path to its content.

    Raises ``ValueError`` if the image is larger than ``VOLUME_BYTES``.
    """
    import pycdlib  # imported here, because only the creation of drives needs it

    iso = pycdlib.PyCdlib()
    iso.new(interchange_level=3, vol_ident=label, app_ident_str=_SIGNATURE, rock_ridge="1.09", joliet=3)
    iso_paths: dict[str, str] = {"": ""}
    for number, (path, text) in enumerate(sorted(files.items())):
        *folders, name = path.strip("/").split("/")
        long_path = short_path = ""
        for folder in folders:
            long_path = f"{long_path}/{folder}"
            short_path = f"{short_path}/{folder[:8].upper()}"
            if long_path not in iso_paths:
                iso_paths[long_path] = short_path
                iso.add_directory(short_path, rr_name=folder, joliet_path=long_path)
        content = text.encode()
        iso.add_fp(
            io.BytesIO(content), len(content), f"{short_path}/F{number}.;1", rr_name=name, joliet_path=path
        )
    out = io.BytesIO()
    iso.write_fp(out)
    iso.close()
    image = out.getvalue()
    if len(image) > VOLUME_BYTES:
        raise ValueError(
            f"the files have {len(image)} bytes in total; at most {VOLUME_BYTES} fit on the drive"
        )
    return image.ljust(VOLUME_BYTES, b"\0")


class _Image(io.BytesIO):
    """An image of which only so much may be read. pycdlib would follow a loop of folders for ever."""

    bytes_left = 256 << 10

    def read(self, size: int | None = -1, /) -> bytes:
        data = super().read(size)
        self.bytes_left -= max(len(data), 256)
        if self.bytes_left < 0:
            raise ValueError("the image has too many entries")
        return data


def read_disc(image: bytes, paths: Iterable[str]) -> Disc:
    """Returns those of the files at ``paths`` that an image has. Never raises."""
    import pycdlib

    iso, files = pycdlib.PyCdlib(), {}
    try:
        iso.open_fp(limited := _Image(image))
        limited.bytes_left = 2 * VOLUME_BYTES
        names = "rr_path" if iso.has_rock_ridge() else "joliet_path"
        for path in paths:
            out = io.BytesIO()
            with contextlib.suppress(pycdlib.pycdlibexception.PyCdlibInvalidInput):  # the file is missing
                iso.get_file_from_iso_fp(out, **{names: path})
                files[path] = out.getvalue().decode("utf-8-sig", "replace")
    except Exception:  # on a damaged image, pycdlib raises many kinds of errors
        return Disc()
    is_ours = iso.pvd.application_identifier.text.strip() == _SIGNATURE.encode()
    return Disc(iso.pvd.volume_identifier.decode(errors="replace").strip(), is_ours, files)
