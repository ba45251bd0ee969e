"""Adds, runs, changes and removes a snapshot job by clicks, against real daemons."""

from __future__ import annotations

import re

from page_steps import open_section, press
from playwright.sync_api import Page, expect
from served_cluster import ServedCluster
from system.page.test_protection_real import LONG_MS, cluster, pytestmark, root  # noqa: F401

from kvorum.guests.model import snapshot_tree as tree

# ruff: noqa: F811


def test_a_job_with_the_defaults_takes_snapshots_and_names_the_guests_that_it_leaves_out(
    root: Page, cluster: ServedCluster
) -> None:
    nodes, dialog = cluster.nodes, root.get_by_role("dialog")
    cluster.run(nodes.create(102, "n2", name="db", scsi0="local:0.01,format=qcow2"))
    open_section(root, "Protection")
    root.get_by_role("tab", name="Snapshots").click()
    panel = root.get_by_role("region", name="Snapshot jobs")
    panel.get_by_role("button", name="Add").click()
    press(root, "Add")
    row = panel.get_by_role("row", name=re.compile("all VMs"))
    expect(row).to_contain_text("Last 3, Hourly 24, Daily 7", timeout=LONG_MS)
    expect(panel).to_contain_text("its disk scsi0 does not support snapshots", timeout=LONG_MS)

    row.get_by_role("button", name="Edit").click()
    dialog.get_by_label("VMs", exact=True).select_option("vmid")
    dialog.get_by_label("100 web").check()
    press(root, "Save")
    expect(dialog).to_contain_text("leaves out VM 100", timeout=LONG_MS)
    dialog.get_by_label("100 web").uncheck()
    dialog.get_by_label("102 db").check()
    press(root, "Save")
    expect(panel).not_to_contain_text("does not support snapshots", timeout=LONG_MS)

    panel.get_by_role("button", name="Run now").click()
    expect(panel.get_by_role("cell", name="1", exact=True)).to_be_visible(timeout=LONG_MS)
    panel.get_by_role("button", name="Remove").click()
    dialog.get_by_label("Also delete its snapshot").check()
    press(root, "Remove")
    expect(panel).to_contain_text("There is no snapshot job yet", timeout=LONG_MS)
    cluster.run(nodes.tasks("n2", "snapshotjobclear"))
    assert tree.names_of(nodes.config(102)) == []
