"""Evaluates the package's file for needrestart with Perl, as needrestart 3.11 does."""

from __future__ import annotations

import subprocess
from pathlib import Path

from kvorum.cluster import host
from kvorum.cluster.qdevice import local
from kvorum.guests.container.lxc.unit import SLICE
from kvorum.guests.qemu.host_resources import HOST_UNIT

FILE = Path(__file__).parents[3] / "packaging/kvorum-needrestart.conf"
JUDGE = """
use strict;
my %nrconf = (blacklist_rc => [], blacklist_cont => [], override_rc => {qr(^dbus) => 0});
my ($list, @names) = @ARGV;
eval do { local $/; <STDIN> };
die $@ if $@;
for my $name (@names) {
    my ($override) = grep { $name =~ /$_/ } sort keys %{$nrconf{override_rc}};
    my $is_hidden = grep { $name =~ /$_/ } @{$nrconf{$list}};
    print $is_hidden ? "hidden " : $override && !$nrconf{override_rc}{$override} ? "deferred " : "restarted ";
}
"""


def fates(blacklist: str, *names: str) -> set[str]:
    command = ["perl", "-e", JUDGE, blacklist, *names]
    result = subprocess.run(command, input=FILE.read_text(), capture_output=True, text=True, check=True)
    return set(result.stdout.split())


def test_needrestart_restarts_no_guest_and_nothing_that_a_lease_needs() -> None:
    guests = ("pve-container-100.service", "pve-container-100-dhcp.service", HOST_UNIT)
    assert fates("blacklist_rc", *guests) == fates("blacklist_cont", SLICE.removeprefix("lxc.")) == {"hidden"}
    cluster = (host.COROSYNC_UNIT, local.UNIT, host.STORE_UNIT, *host.HA_UNITS, "pvedaemon.service")
    assert fates("blacklist_rc", *cluster, "dbus.service") == {"deferred"}
    assert fates("blacklist_rc", host.PROXY_UNIT, "ssh.service") == {"restarted"}
