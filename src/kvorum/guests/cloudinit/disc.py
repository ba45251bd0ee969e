"""Creates the file system of a cloud-init drive: ISO 9660 with the long names of Rock Ridge and Joliet."""

from __future__ import annotations

import io
from collections.abc import Mapping

VOLUME_BYTES = 4 << 20


def disc(label: str, files: Mapping[str, str]) -> bytes:
    """Returns an ISO image with the given files. ``files`` maps each file's path to its content.

    Raises ``ValueError`` if the image is larger than ``VOLUME_BYTES``.
    """
    import pycdlib  # imported here, because only the creation of drives needs it

    iso = pycdlib.PyCdlib()
    iso.new(interchange_level=3, vol_ident=label, rock_ridge="1.09", joliet=3)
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
