"""``pveum user tfa delete``: removes one or all of a user's two-factor entries."""

from __future__ import annotations

from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CommandFailure
from kvorum.core.paths import node_paths


def delete(userid: str, id: str | None = None) -> str:
    """Remove the user's second factor ``id``.

    Without ``id``, remove all of the user's second factors, and return one line of output for each. Raises
    ``CommandFailure`` if an argument is empty, as it is when a script uses an unset variable.
    """
    if not userid:
        raise CommandFailure("the user id is empty; give one such as anna@pve")
    if id == "":
        raise CommandFailure(f"the factor's id is empty; 'pveum user tfa list {userid}' shows the ids")
    client, path = Client(node_paths().daemon_socket), f"/access/tfa/{quote(userid)}"
    if id:
        client.call("DELETE", f"{path}/{quote(id)}")
        return ""
    rows = client.call("GET", path)
    ids = [str(row["id"]) for row in rows if isinstance(row, dict)] if isinstance(rows, list) else []
    for factor in ids:
        client.call("DELETE", f"{path}/{quote(factor)}")
    return "\n".join(f"removed '{factor}'" for factor in ids) or f"user '{userid}' has no second factor"
