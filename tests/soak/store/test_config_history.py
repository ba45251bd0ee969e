"""Tests ``pvecm config`` on real nodes: viewing and restoring earlier versions of a file in /etc/pve."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from lab_cluster import Cluster

_NAME = "history-of-this-test.cfg"
_PATH = f"/etc/pve/{_NAME}"


def test_a_files_history_is_listed_compared_and_restored(cluster: Cluster) -> None:
    """Change a file with a shell on one node, and undo the change with ``pvecm config`` on another node."""
    cluster.run_ok("n1", "sh", "-c", f"echo first > {_PATH}")
    cluster.run_ok("n1", "sh", "-c", f"echo second > {_PATH}")

    lines = cluster.run_ok("n2", "pvecm", "config", "history", _PATH).splitlines()
    assert lines[0].split() == ["REVISION", "UNTIL", "SIZE", "NODE", "CHANGED", "BY"]
    newest, oldest = lines[1].split(), lines[2].split()
    assert (newest[3:5], oldest[3:5]) == (["6", "n1"], ["-", "n1"])
    assert newest[-1] == "sh" and "uid 0 pid" in lines[1]
    assert len(cluster.run_ok("n2", "pvecm", "config", "history", _NAME, "--limit", "1").splitlines()) == 2

    revision = newest[0]
    assert cluster.run_ok("n2", "pvecm", "config", "show", _NAME, "--revision", revision) == "first\n"
    diff = cluster.run_ok("n2", "pvecm", "config", "diff", _NAME, "--revision", revision)
    assert diff.endswith("-first\n+second\n")
    output = cluster.run_ok("n2", "pvecm", "config", "restore", _NAME, "--revision", revision)
    assert output.startswith(f"'{_NAME}' (6 bytes) was restored to what it was until ")
    for node in ("n1", "n2", "n3"):
        assert cluster.run_ok(node, "cat", _PATH) == "first\n"
    assert "(pvecm config restore, revision " in cluster.run_ok("n3", "pvecm", "config", "history", _NAME)

    cluster.until("n3", f"grep -q \"of '{_NAME}' (pvecm config restore)\" /etc/pve/.clusterlog")
    rows = cluster.get("n1", "/cluster/log")
    assert isinstance(rows, list) and any(
        f"of '{_NAME}' (pvecm config restore)" in row["msg"] for row in rows
    )

    digest = diff.split("digest ")[1].split("\n")[0]
    refused = cluster.fails(
        "n2", "pvecm", "config", "restore", _NAME, "--revision", revision, "--digest", digest
    )
    assert "detected modified configuration - file changed by other user? Try again." in refused
    assert "has no revision 999999999" in cluster.fails(
        "n2", "pvecm", "config", "show", _NAME, "--revision", "999999999"
    )
    assert "nothing to adopt" in cluster.fails("n2", "pvecm", "adopt", "--yes")
    cluster.run_ok("n1", "rm", _PATH)
