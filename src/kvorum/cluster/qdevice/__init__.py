"""Manages the QDevice: a vote from a machine outside the cluster (corosync-qdevice(8), corosync-qnetd(8)).

The store has the wanted state: the quorum device in corosync.conf, and the cluster's certificate for QNetd in
``priv/qdevice``. Each node applies this state by itself (``follower.py``), even if it was offline during the
setup or joins later. ``changes.py`` changes the state in the store.
"""
