"""Creates, joins and changes a cluster, issues its certificates, and explains its quorum.

The exported names are imported lazily, because ``pvecm status`` needs few of them.
"""

from typing import TYPE_CHECKING

from kvorum.core.first_use import lazy_getattr

if TYPE_CHECKING:
    from kvorum.cluster.keys.certificates import fingerprint
    from kvorum.cluster.keys.node_files import (
        default_address,
        ensure_node_files,
        local_addresses,
        node_fingerprint,
    )
    from kvorum.cluster.quorum import Explanation, Voter, explain
    from kvorum.cluster.status import nodes_text, status_text

__all__ = [
    "Explanation",
    "Voter",
    "default_address",
    "ensure_node_files",
    "explain",
    "fingerprint",
    "local_addresses",
    "node_fingerprint",
    "nodes_text",
    "status_text",
]

__getattr__ = lazy_getattr(
    __name__,
    {
        "keys.certificates": "fingerprint",
        "keys.node_files": "default_address ensure_node_files local_addresses node_fingerprint",
        "quorum": "Explanation Voter explain",
        "status": "nodes_text status_text",
    },
)
