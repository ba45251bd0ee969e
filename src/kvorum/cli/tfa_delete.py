"""``pveum user tfa delete``: removes one second factor of a user, or all of them."""

from __future__ import annotations

from kvorum.cli.client import Client, quote
from kvorum.cli.main import places


def delete(userid: str, id: str = "") -> str:
    """Remove the user's second factor ``id``.

    Without ``id``, remove all of the user's second factors, and return one line of output for each.
    """
    client, path = Client(places().daemon_socket), f"/access/tfa/{quote(userid)}"
    if id:
        client.call("DELETE", f"{path}/{quote(id)}")
        return ""
    rows = client.call("GET", path)
    found = [str(row["id"]) for row in rows if isinstance(row, dict)] if isinstance(rows, list) else []
    for each in found:
        client.call("DELETE", f"{path}/{quote(each)}")
    return "\n".join(f"removed '{each}'" for each in found) or f"user '{userid}' has no second factor"
