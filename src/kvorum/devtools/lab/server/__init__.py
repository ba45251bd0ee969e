"""The lab's test servers: whole emulated machines with Debian 13 as its installer leaves it.

    lab.up(Plan(0, servers=1), cached_roots(Plan(0, servers=1), deb))
    lab.exec("s1", ["pvenode", "network", "bridge"], timeout_s=600)

A server has its own kernel with systemd, udev and ifupdown, one network card, a chipset watchdog and nested
KVM. ``setup`` describes the machine, ``runtime`` runs it, and ``clocks`` keeps several servers in step.
"""
