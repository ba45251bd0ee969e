"""Determines the network and the encryption of a migration, from the request and the cluster's options."""

from __future__ import annotations

import ipaddress
from typing import TypedDict

from kvorum.core import property_string
from kvorum.core.errors import ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.store import Store
from kvorum.store.options import cluster_option


class Transport(TypedDict):
    """The fields of ``MigrationOptions`` that choose the encryption and the network of a migration."""

    secure: bool
    network: str


def transport(store: Store, type: str | None = None, network: str | None = None) -> Transport:
    """Returns whether a migration is encrypted, and which network it uses.

    ``type`` and ``network`` default to the values in the cluster's option ``migration``. Raises
    ``ParameterError`` if ``network`` is invalid, and ``GuestError`` if the cluster's option is invalid.
    """
    if network is not None:
        try:
            ipaddress.ip_network(network, strict=False)
        except ValueError:
            message = f"'{network}' is not a network; write for example 198.51.100.0/24"
            raise ParameterError({"migration_network": message}) from None
    options = cluster_transport(store)
    return Transport(
        secure=(type or options.get("type", "secure")) == "secure",
        network=network or options.get("network", ""),
    )


def cluster_transport(store: Store, option: str = "migration") -> dict[str, str]:
    """Returns the ``type`` and ``network`` in the cluster's option ``migration`` or ``replication``.

    Properties that are not set are left out of the result. Raises ``GuestError`` if the option is invalid.
    """
    try:
        return _options(cluster_option(store, option))
    except ValueError as error:
        raise GuestError(
            f"can't read the option '{option}' of the cluster: {error}; correct it in datacenter.cfg"
        ) from None


def _options(text: str) -> dict[str, str]:
    options = property_string.parse(text, "type") if text else {}
    if options.keys() - {"type", "network"}:
        raise ValueError(f"'{text}' can only contain type and network")
    if options.get("type", "secure") not in ("secure", "insecure"):
        raise ValueError(f"type '{options['type']}' is not valid; use secure or insecure")
    if "network" in options:
        ipaddress.ip_network(options["network"], strict=False)
    return options
