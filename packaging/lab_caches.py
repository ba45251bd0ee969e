"""Builds what a lab needs apart from Kvorum's package, so that ``make lab`` can do both at the same time.

The argument is ``nodes`` (their Debian) or ``guests`` (the VM's image and the containers' templates).
"""

from __future__ import annotations

import sys
from pathlib import Path

from kvorum.core.errors import KvorumError
from kvorum.devtools.lab import image, plan, templates
from kvorum.devtools.lab.guest.packages import FetchFailed
from kvorum.devtools.lab.rootfs import cached_root, names_in


def nodes() -> None:
    """Builds the layer below the package."""
    control = Path(__file__).with_name("debian").joinpath("control.in").read_text().splitlines()
    depends = next(line for line in control if line.startswith("Depends:"))
    cached_root("node", [*plan.PACKAGES, *names_in(depends)], offered=plan.OFFERED)


def guests() -> None:
    """Builds what the demonstration puts on the nodes."""
    image.build(log=print)
    templates.busybox(print)
    templates.debian(print)


if __name__ == "__main__":
    try:
        {"nodes": nodes, "guests": guests}[sys.argv[1]]()
    except (KvorumError, FetchFailed, image.ImageFailed) as error:
        sys.exit(str(error))
