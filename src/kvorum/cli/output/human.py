"""Formats the numbers in an API answer as sizes, durations, percentages and times. Does no I/O.

``_BY_PATH`` says which fields are converted for each path of the API. A script that needs the raw numbers can
pass ``--output-format json`` or ``--human-readable 0``.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping

_UNITS = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")


def size(value: float) -> str:
    """Formats a number of bytes, for example as ``1.50 GiB``."""
    unit = 0
    while abs(value) >= 1024 and unit < len(_UNITS) - 1:
        value, unit = value / 1024, unit + 1
    return f"{value:.2f} {_UNITS[unit]}"


def duration(value: float) -> str:
    """Returns a number of seconds as a duration, such as ``2d 3h 4s``."""
    rest, parts = int(value), []
    for unit, length in (("d", 86400), ("h", 3600), ("m", 60), ("s", 1)):
        count, rest = divmod(rest, length)
        if count:
            parts.append(f"{count}{unit}")
    return " ".join(parts) or "0s"


def percentage(value: float) -> str:
    """Formats a ratio as a percentage: 0.125 becomes ``12.50%``."""
    return f"{value * 100:.2f}%"


def moment(value: float) -> str:
    """Formats a Unix time in the node's time zone, for example as ``2030-01-31 23:59:59``."""
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(value))


def clock(value: float) -> str:
    """Formats a timestamp that is already shifted to the node's time zone, without converting it again."""
    return time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(value))


Renderer = Callable[[float], str]
_MEMORY: Mapping[str, Renderer] = {**dict.fromkeys(("maxmem", "mem", "memhost"), size), "uptime": duration}
_GUEST = {**_MEMORY, **dict.fromkeys(("diskread", "diskwrite", "maxdisk", "netin", "netout"), size)}
_VOLUME: Mapping[str, Renderer] = dict.fromkeys(("size", "used"), size)
_SPACE = {**dict.fromkeys(("avail", "total", "used"), size), "used_fraction": percentage}
_BY_PATH: Mapping[str, Mapping[str, Renderer]] = {
    "/cluster/resources": {**_GUEST, "cpu": percentage, "disk": size},
    "/kvorum/nodes/{node}/acme": {"renews_at": moment},
    "/nodes": {**_MEMORY, "cpu": percentage, "disk": size, "maxdisk": size},
    "/nodes/{node}/certificates/custom": dict.fromkeys(("notafter", "notbefore"), moment),
    "/nodes/{node}/certificates/info": dict.fromkeys(("notafter", "notbefore"), moment),
    "/nodes/{node}/qemu": _GUEST,
    "/nodes/{node}/qemu/{vmid}/snapshot": {"snaptime": moment},
    "/nodes/{node}/qemu/{vmid}/status/current": _GUEST,
    "/nodes/{node}/query-url-metadata": {"size": size},
    "/nodes/{node}/storage": _SPACE,
    "/nodes/{node}/storage/{storage}/content": _VOLUME,
    "/nodes/{node}/storage/{storage}/content/{volume}": _VOLUME,
    "/nodes/{node}/storage/{storage}/status": _SPACE,
    "/nodes/{node}/tasks": dict.fromkeys(("endtime", "starttime"), moment),
    "/nodes/{node}/time": {"localtime": clock, "time": moment},
}


def readable(path: str, answer: object) -> object:
    """Returns a method's answer with its numbers formatted for people.

    ``path`` is the method's path template, such as ``/nodes/{node}/qemu``.
    """
    renderers = _BY_PATH.get(path)
    if renderers is None:
        return answer
    if isinstance(answer, list):
        return [_row(renderers, row) for row in answer]
    return _row(renderers, answer)


def _row(renderers: Mapping[str, Renderer], row: object) -> object:
    if not isinstance(row, dict):
        return row
    return {
        name: renderers[name](value)
        if name in renderers and isinstance(value, int | float) and not isinstance(value, bool)
        else value
        for name, value in row.items()
    }
