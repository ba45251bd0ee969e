"""The version information that the API reports to clients."""

from __future__ import annotations

from typing import NotRequired, TypedDict

from kvorum import __version__

API_VERSION = "9.2.11"
"""The API version that Kvorum reports to clients, which is not Kvorum's own version.

It is the version of the established API that Kvorum is compatible with. Clients adapt their behaviour to this
number.
"""


class Version(TypedDict):
    """The answer of ``/version``.

    ``console`` is the default console viewer, as set in datacenter.cfg.
    """

    version: str
    release: str
    repoid: str
    console: NotRequired[str]


VERSION = Version(
    version=API_VERSION,
    release=API_VERSION.rpartition(".")[0],
    repoid=__version__.encode().hex().ljust(8, "0"),
)
