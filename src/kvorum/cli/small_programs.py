"""Implements ``pveversion`` and ``pvereport``, which are not defined in ``commands.json``.

Existing scripts need these programs. Such scripts often begin by calling ``pveversion`` or ``pvereport``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from kvorum.cli.client import Client, quote
from kvorum.cli.failures import UsageFailure


def _version(words: Sequence[str], client: Client, node: str) -> str:
    """Returns the output of ``pveversion``, in the format that scripts parse.

    It names the version of the Proxmox VE API that Kvorum is compatible with.
    """
    import platform

    from kvorum.node.report import packages
    from kvorum.node.version import VERSION

    running = f"pve-manager/{VERSION['version']}/{VERSION['repoid']} (running kernel: {platform.release()})\n"
    if not words:
        return running
    if words[0] in ("-v", "--verbose", "-verbose") and len(words) == 1:
        return running + "".join(line.replace(" ", ": ", 1) for line in packages().splitlines(keepends=True))
    raise UsageFailure(f"Unknown option: {words[0]}\n400 unable to parse option")


def _report(words: Sequence[str], client: Client, node: str) -> str:
    """Returns the report for support requests."""
    if words:
        raise UsageFailure("400 too many arguments")
    return f"{client.call('GET', f'/nodes/{quote(node)}/report')}\n"


PROGRAMS: Mapping[str, Callable[[Sequence[str], Client, str], str]] = {
    "pvereport": _report,
    "pveversion": _version,
}
USAGE = {
    "pvereport": "USAGE: pvereport\n",
    "pveversion": "USAGE: pveversion [--verbose]\n",
}
