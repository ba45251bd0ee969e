"""Takes one private network from a lone node through a cluster's faults. Each test needs the last."""

from __future__ import annotations

import threading
from collections.abc import Callable

import pytest
from lab_cluster import NODES, SHARED, address, form
from lab_firewall import dropping_everything
from lab_networks import ECHO, OUTSIDE, ROUTER, STREAM, WEB, Site, is_echoed

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(1500)
VM, CT, STRANGER = 100, 200, 201
GATEWAY, MOVING = "10.77.0.1", "198.18.10.77"
FIREWALL = """[OPTIONS]
policy_in: DROP
policy_out: DROP
[RULES]
IN DROP -source 198.18.10.254 -p tcp -dport 8006
IN ACCEPT -p tcp
"""
"""Has no rule for VXLAN, DHCP or DNS, and would let guests reach every service of a node."""
HOLD_PORT_53 = "import signal, socket; s = socket.socket(type=2); s.bind(('', 53)); signal.pause()"


@pytest.fixture(scope="module")
def site(make_module_lab: Callable[[Plan], Lab]) -> Site:
    return Site(make_module_lab(Plan(3, plain=1)))


def has_gateway(site: Site, node: str) -> bool:
    return GATEWAY in site.sh(node, "ip -4 -o address show lab")


def until_works(site: Site, node: str, vmid: int = CT) -> None:
    """Waits until a container gets a name resolved, and an answer from the outside."""
    script = f"nc -w 1 www.example.org {WEB} </dev/null | grep -q hello"
    site.until(node, f"lxc-attach -n {vmid} -- sh -c '{script}'", 60)


def no_problems(site: Site) -> None:
    site.until("n1", "! pvenode problems | grep -E '\\[(network-|forward-|guest-network|guest-bridge)'", 60)


def test_a_lone_node_gives_a_container_its_address_and_a_way_out(site: Site) -> None:
    site.make_outside()
    assert site.sh("n1", "nft list tables; ip -o link show group 27510") == ""
    assert "10.77.0.0/24, with NAT, gateway on n1" in site.sh("n1", "pvecm network create lab")
    site.container("n1", CT, "db", "bridge=lab,ip=dhcp", "local")
    assert "10.77.0.200/24" in site.inside("n1", CT, "ip -4 -o address show eth0")
    until_works(site, "n1")
    assert site.sh("n1", "cat /proc/sys/net/ipv4/ip_forward; ss -Hlun sport = 4789") == "0"
    no_problems(site)


def test_the_network_grows_with_the_cluster_and_guests_find_each_other_by_name(site: Site) -> None:
    form(site.lab)
    site.run_ok("n1", "pvesm", "set", SHARED, "--content", "images,rootdir,backup")
    assert GATEWAY not in site.sh("n1", "openssl x509 -in /etc/pve/local/pve-ssl.pem -noout -text")
    site.vm("n2", VM, "web", "lab")
    assert site.inside("n2", VM, "cat /sys/class/net/eth0/mtu") == "1450"
    for node, vmid, other in (("n2", VM, "db"), ("n1", CT, "web.lab.internal")):
        site.inside(node, vmid, f"busybox ping -c 1 -W 5 -s 1422 {other}")
        site.serve(node, vmid)
    assert site.inside("n2", VM, f"busybox nc -w 5 www.example.org {WEB} </dev/null") == "hello"


def test_a_range_reaches_cards_without_settings_on_a_small_link(site: Site) -> None:
    filtering = "echo {} >/proc/sys/net/bridge/bridge-nf-call-iptables"
    for node in NODES:
        site.sh(node, f"ip link set eth0 mtu 1280; {filtering.format(1)}")
    assert "have no IPv6" in site.sh("n1", "pvecm network create small 2>&1")
    site.container("n1", 210, "plain", "bridge=small", "local")
    site.container("n2", 211, "fixed", "bridge=small,ip=10.77.1.60/24", "local")
    site.sh(
        "n1", f"pvecm forward add 51413 210 --to-port {ECHO}; pvecm forward add {ECHO - 1}-{ECHO + 1} 211"
    )
    assert "gw=" not in site.sh("n2", "pct config 211")
    for node, vmid, port in (("n1", 210, 51413), ("n2", 211, ECHO)):
        assert site.inside(node, vmid, "cat /sys/class/net/eth0/mtu") == "1230"
        site.serve(node, vmid)
        for host in NODES:
            with site.connect(host, port) as connection:
                assert is_echoed(connection, bytes(8000))
            assert site.reaches(node, vmid, address(site.lab, host, 0), port), "its own forward"
    gateway = site.networks()["small"]["gateway-node"]
    rule = f"--type forward --action DROP --dest 10.77.1.60 --proto tcp --dport {ECHO} --enable 1"
    site.sh(
        "n1", f"pvesh create /cluster/firewall/rules {rule}; pvesh set /cluster/firewall/options --enable 1"
    )
    site.until(gateway, "nft list table inet kvorum | grep -q host-forwarded-FORWARD")
    for host in NODES:
        for port, action in ((ECHO, "DROP"), (51413, "ACCEPT")):
            assert site.sh(host, f"pve-firewall simulate --source 198.18.10.254 --dport {port}").endswith(
                action
            )
            assert site.echoes(host, port) == (action == "ACCEPT")
    site.sh("n1", "pvesh set /cluster/firewall/options --enable 0; pvesh delete /cluster/firewall/rules/0")
    site.sh("n1", f"pvecm forward remove {ECHO - 1}-{ECHO + 1}; pct stop 210; pct destroy 210")
    site.sh("n2", "pct stop 211; pct destroy 211; pvecm network remove small")
    for node in NODES:
        site.sh(node, f"ip link set eth0 mtu 1500; {filtering.format(0)}")
    no_problems(site)


def test_a_download_and_forwarded_connections_survive_twenty_migrations(site: Site) -> None:
    site.sh("n1", f"pvecm forward add 8080 {VM} --to-port {ECHO}; pvecm network set lab --address {MOVING}")
    site.inside("n2", VM, f"exec >/run/download 2>&1; sleep 9999 | busybox nc {OUTSIDE} {STREAM} &")
    connections = [site.connect(host, 8080) for host in ("n1", "n3", MOVING)]
    done, failures = threading.Event(), []

    def talk() -> None:
        while not done.wait(0.05) and not failures:
            try:
                assert all(is_echoed(each, b"x" * 4000) for each in connections)
            except (AssertionError, OSError) as error:
                failures.append(error)

    (talker := threading.Thread(target=talk)).start()
    try:
        for move in range(1, 21):
            site.run_ok(
                NODES[move % 3], "qm", "migrate", str(VM), NODES[(move + 1) % 3], "--online", timeout_s=300
            )
        peers = site.inside("n1", VM, "busybox netstat -tn")
    finally:
        done.set()
        talker.join()
        for each in connections:
            each.close()
    assert not failures and peers.count("198.18.10.254") == 2, peers
    lines = "busybox awk '$1 != NR { exit 1 } END { print NR }' /run/download"
    first, later = map(
        int, site.inside("n1", VM, f"{lines}; sleep 2; {lines}; busybox killall sleep").split()
    )
    assert 100 < first < later and site.address_of(VM) == "10.77.0.100"


def check_isolation(site: Site) -> None:
    closed = [(GATEWAY, 22), (GATEWAY, 8006), (MOVING, 8006), (ROUTER, WEB), ("198.18.11.201", WEB)]
    closed += [(address(site.lab, node, network), 8006) for node in ("n1", "n3") for network in (0, 2)]
    for node, vmid, other in (("n1", CT, "10.77.1.201"), ("n3", STRANGER, "10.77.0.200")):
        until_works(site, node, vmid)
        tries = "".join(
            f"(nc -w 2 {host} {port} -e true && echo {host}:{port}) & "
            for host, port in (*closed, (other, ECHO))
        )
        assert site.inside(node, vmid, f"exec 2>/dev/null; {tries} wait") == ""
        assert site.reaches(node, vmid, address(site.lab, "n2", 0), 8080), "a forward is open to all"
    site.sh("p1", f"ip route replace 10.77.0.0/16 via {address(site.lab, 'n1', 0)}")
    for host, port in (("10.77.0.200", ECHO), (GATEWAY, 53), (MOVING, 22)):
        site.fails("p1", "busybox", "nc", "-w", "2", host, str(port), "-e", "true")
    assert site.echoes("n2", 8080) and site.echoes(MOVING, 8080)


def test_private_means_private_with_the_firewall_off_and_on(site: Site) -> None:
    site.sh("n1", "pvecm network create other")
    site.container("n3", STRANGER, "stranger", "bridge=other,ip=dhcp")
    site.serve("n3", STRANGER)
    check_isolation(site)
    with dropping_everything(site, NODES, FIREWALL):
        site.inside("n1", VM, "busybox udhcpc -q -n -t 10 -T 1 -i eth0 -s /run/dhcp")
        check_isolation(site)
    site.sh("n1", "nft flush ruleset")
    site.until("n1", "nft list table inet kvorum_sdn")
    site.sh("n1", f"pvecm network set other --nat 0 --allow {ROUTER} --allow 192.168.7.7")
    assert site.reaches("n3", STRANGER, ROUTER, WEB) and not site.reaches("n3", STRANGER, OUTSIDE, WEB)
    assert site.attempt("n3", STRANGER, "nslookup -timeout=2 -type=a www.example.org")[0]


def test_other_changes_and_a_daemons_restart_lose_no_packet(site: Site) -> None:
    site.sh("n1", "qm migrate 100 n2 --online")
    pings = "".join(f"ping -q -i 0.02 {host} >/tmp/{n} 2>&1 & " for n, host in enumerate(("web", OUTSIDE)))
    site.inside("n1", CT, f"exec </dev/null >/dev/null 2>&1; {pings}")
    site.sh("n1", "pvecm network create third; pvecm network set third --mtu 1300; pvesh set /cluster/sdn")
    site.sh("n1", "systemctl restart pvedaemon; pvecm network remove third; systemctl restart pve-cluster")
    site.settled()
    assert site.networks("n2")["lab"]["gateway-node"] == "n1"
    site.inside("n1", CT, "killall -INT ping; sleep 1")
    for number in (0, 1):
        sent, received = (
            int(part.split()[0])
            for part in site.inside("n1", CT, f"grep transmitted /tmp/{number}").split(",")[:2]
        )
        assert sent > 100 and sent - received <= 1, "only the last answer may be under way"


def test_a_blocked_tunnel_is_in_the_list_of_problems(site: Site) -> None:
    no_problems(site)
    chain = "chain input { type filter hook input priority 0; udp dport 4789 drop; }"
    site.run_ok("n3", "nft", "-f", "-", input=f"table inet own {{\n{chain}\n}}\n")
    site.until("n1", "pvenode problems | grep -q 'on node n3 don.t reach their gateway on n1'", 90)
    assert "on node n2 don't" not in site.sh("n1", "pvenode problems || true")
    site.sh("n3", "nft delete table inet own")
    no_problems(site)


def test_bad_input_gets_one_sentence_and_changes_nothing(site: Site) -> None:
    files = "grep -r '' /etc/pve/sdn"
    before = site.sh("n1", files)
    site.sh("n2", "systemctl stop stub; ! systemctl is-active kvorum-dns@lab")
    site.run_ok("n2", "systemd-run", "--unit", "taken", "python3", "-c", HOLD_PORT_53)
    site.until("n2", "ss -Hlun sport = 53 | grep -q 0.0.0.0")
    assert "a program on node n2 has port 53" in site.fails("n1", "pvecm", "network", "create", "new")
    assert "a program on node n2 uses UDP port 53" in site.fails(
        "n1", "sh", "-c", "pvecm forward add 53 100 --protocol udp"
    )
    site.run_ok("n2", "systemctl", "stop", "taken")
    site.route("n2")
    for command, refusal in (
        ("network create new --range 198.18.11.0/25", "overlaps 198.18.11.0/24, the network of eth1"),
        ("network create new --range 10.77.0.0/16", "overlaps 10.77.0.0/24 of network 'lab'"),
        ("network create new --mtu 1500", "eth0 on node n1 has the MTU 1500"),
        ("network create eth0", "has its own interface 'eth0'"),
        (f"network create new --address {ROUTER}", f"a machine has the address {ROUTER}"),
        ("network remove lab", "in use by VM 100 and CT 200"),
        ("forward add 8006 100", "the page and the API"),
        ("forward add 8080 200", "is forwarded to guest 100"),
    ):
        assert refusal in site.fails("n1", "pvecm", *command.split())
    assert site.sh("n1", files) == before


def test_the_gateway_moves_when_its_node_dies_and_ha_keeps_the_guests_address(site: Site) -> None:
    for node in NODES:
        site.sh(node, "systemctl enable --now pve-ha-lrm pve-ha-crm")
    site.sh("n1", f"pct stop {CT}; pct move-volume {CT} rootfs {SHARED} --delete 1")
    site.sh(
        "n1",
        f"pvecm network set other --nat 1; pvecm forward add 8081 {CT} --to-port {ECHO}; "
        f"ha-manager add ct:{CT}",
    )
    site.until("n1", f"ha-manager status | grep -q 'ct:{CT} (n1, started)' && pct exec {CT} true", 120)
    assert has_gateway(site, "n1")
    site.lab.cut("n1")
    until_works(site, "n3", STRANGER)
    site.until(
        "n2",
        f"pvecm network list | grep -q 'lab:.*gateway on n[23]' && "
        f"ha-manager status | grep -q 'ct:{CT} (n[23], started)'",
        180,
    )
    assert site.echoes(MOVING, 8080) and site.echoes("n3", 8080)
    node = next(each["node"] for each in site.networks("n2")["lab"]["guests"] if each["vmid"] == CT)
    until_works(site, node)
    site.serve(node, CT)
    assert site.echoes(MOVING, 8081) and site.reaches("n2", VM, "db", ECHO)
    site.lab.power("n1")
    site.settled(timeout_s=180)
    site.route("n1")
    site.until("n1", "pvesh get /nodes/n1/sdn/zones/lab/content | grep -q available")
    assert [has_gateway(site, each) for each in NODES].count(True) == 1 and not has_gateway(site, "n1")


def test_maintenance_moves_the_gateway(site: Site) -> None:
    node = site.networks()["lab"]["gateway-node"]
    site.sh("n1", f"ha-manager crm-command node-maintenance enable {node}")
    site.until("n1", f"pvecm network list | grep 'lab:.*gateway on' | grep -qv {node}", 120)
    site.until(node, f"! ip -4 -o address | grep -q -e {GATEWAY} -e {MOVING}")
    assert site.echoes(MOVING, 8080, 10)
    site.sh("n1", f"ha-manager crm-command node-maintenance disable {node}; ha-manager remove ct:{CT}")
    site.sh("n1", "ha-manager crm-command disarm-ha ignore")
    site.until("n1", "ha-manager status | grep -q 'fencing disarmed'", 180)


@pytest.mark.parametrize("is_gateway", [True, False])
def test_each_part_of_a_partitioned_cluster_serves_its_guests(site: Site, is_gateway: bool) -> None:
    gateway = site.networks()["other"]["gateway-node"]
    alone = gateway if is_gateway else next(node for node in NODES if node != gateway)
    others, vmid = [node for node in NODES if node != alone], 210 + is_gateway
    site.container(alone, vmid, "alone", "bridge=other,ip=dhcp")
    site.container(others[0], vmid + 10, "many", "bridge=other,ip=dhcp")
    for node in others:  # the lab's own partition would also cut one part off from the outside
        own = ", ".join(address(site.lab, node, network) for network in (0, 1))
        for hook, side in (("input", "saddr"), ("output", "daddr")):
            chain = f"chain {hook} {{ type filter hook {hook} priority -99; ip {side} {{ {own} }} drop; }}"
            site.run_ok(alone, "nft", f"table inet cut-{node} {{ {chain}; }}")
    site.wait_for_no_quorum(alone)
    site.settled(others)
    for node, guest in ((alone, vmid), (others[0], vmid + 10)):
        until_works(site, node, guest)
        site.inside(node, guest, "udhcpc -q -n -t 5 -T 1 -i eth0 -s /bin/true")
    site.sh(alone, "; ".join(f"nft delete table inet cut-{node}" for node in others))
    site.settled()
    site.until(alone, "! ip -4 -o address show other | grep -q inet")
    until_works(site, alone, vmid)
    assert site.inside(alone, vmid, f"ping -c 1 -W 5 {site.address_of(vmid + 10)}")
    assert sum(MOVING in site.sh(node, "ip -4 -o address") for node in NODES) == 1


def test_after_a_power_cut_of_all_nodes_the_network_is_up_before_the_guests(site: Site) -> None:
    site.sh("n3", f"pct set {STRANGER} --onboot 1")
    for node in NODES:
        site.lab.cut(node)
    site.lab.recover()
    site.settled(timeout_s=180)
    for node in NODES:
        site.route(node)
    site.until("n3", f"pct status {STRANGER} --node localhost && pct exec {STRANGER} true", 180)
    until_works(site, "n3", STRANGER)
    no_problems(site)


def test_removed_networks_leave_nothing(site: Site) -> None:
    for row in site.get("n1", "/cluster/resources"):
        if command := {"qemu": "qm", "lxc": "pct"}.get(row["type"]):
            site.sh(row["node"], f"{command} stop {row['vmid']} || true; {command} destroy {row['vmid']}")
    site.sh("n1", "pvecm network remove lab; pvecm network remove other")
    traces = (
        "nft list tables; ip -o link show group 27510; cd /run; find kvorum-dns kvorum/sdn -mindepth 1; "
        f"grep -l 1 /proc/sys/net/ipv4/conf/*/forwarding; pgrep -f 'kvorum-dn[s]/'; "
        f"ip -o address | grep {MOVING}; true"
    )
    assert [site.run_ok(node, "sh", "-c", traces) for node in NODES] == [""] * 3
