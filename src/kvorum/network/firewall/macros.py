"""Lists the macros: names for the protocols and ports of well-known services.

docs/reference/firewall.md shows the same table, and says what it was checked against.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvorum.network.firewall import values
from kvorum.network.firewall.model import ICMP, ICMPV6, Service


@dataclass(frozen=True, slots=True)
class Macro:
    """A named list of services."""

    name: str
    description: str
    definition: str
    """Parts such as ``udp 53``, ``udp 500 from 500``, ``icmp 8`` or ``47``, separated by ``; ``."""

    @property
    def services(self) -> tuple[Service, ...]:
        """The parts of the definition."""
        return tuple(_service(*part.split()) for part in self.definition.split("; "))


def _service(name: str, dest: str = "", _: str = "", source: str = "") -> Service:
    protocol = values.protocol(name)
    if protocol in (ICMP, ICMPV6):
        return Service(protocol, (), (), *values.icmp_type(protocol, dest))
    return Service(protocol, values.ports(source) if source else (), values.ports(dest) if dest else ())


_TABLE = (
    ("Amanda", "Amanda backups", "udp 10080; tcp 10080"),
    ("Auth", "Identification (identd)", "tcp 113"),
    ("BGP", "Border Gateway Protocol", "tcp 179"),
    ("BitTorrent", "BitTorrent up to version 3.1", "tcp 6881:6889; udp 6881"),
    ("BitTorrent32", "BitTorrent from version 3.2", "tcp 6881:6999; udp 6881"),
    ("Ceph", "Ceph's monitors, OSDs and metadata servers", "tcp 3300,6789,6800:7300"),
    ("Citrix", "Citrix ICA", "tcp 1494,2598; udp 1604"),
    ("CVS", "CVS pserver", "tcp 2401"),
    ("DAAP", "Digital Audio Access Protocol", "tcp 3689; udp 3689"),
    ("DCC", "Distributed Checksum Clearinghouse", "udp 6277; tcp 6277"),
    ("DHCPfwd", "Forwarded DHCP", "udp 67:68 from 67:68"),
    ("DHCPv6", "DHCP for IPv6", "udp 546:547 from 546:547"),
    ("Distcc", "Distributed compiler", "tcp 3632"),
    ("DNS", "Domain Name System", "udp 53; tcp 53"),
    ("Finger", "Finger", "tcp 79"),
    ("FTP", "File Transfer Protocol", "tcp 21"),
    ("Git", "Git's own protocol", "tcp 9418"),
    ("GNUnet", "GNUnet", "tcp 1080,2086; udp 1080,2086"),
    ("GRE", "Generic Routing Encapsulation", "47"),
    ("HKP", "OpenPGP key servers", "tcp 11371"),
    ("HTTP", "Web without TLS", "tcp 80"),
    ("HTTPS", "Web with TLS", "tcp 443"),
    ("ICPV2", "Internet Cache Protocol", "udp 3130"),
    ("ICQ", "ICQ and AIM", "tcp 5190"),
    ("IMAP", "Mailboxes by IMAP", "tcp 143"),
    ("IMAPS", "Mailboxes by IMAP with TLS", "tcp 993"),
    ("IPIP", "IP within IP", "94"),
    ("IPsec", "IPsec with ESP", "udp 500 from 500; 50"),
    ("IPsecah", "IPsec with AH", "udp 500 from 500; 51"),
    ("IPsecnat", "IPsec through NAT", "udp 500,4500; 50"),
    ("IRC", "Internet Relay Chat", "tcp 6667"),
    ("Jetdirect", "HP Jetdirect printing", "tcp 9100"),
    ("L2TP", "Layer 2 Tunneling Protocol", "udp 1701"),
    ("LDAP", "Directories by LDAP", "tcp 389"),
    ("LDAPS", "Directories by LDAP with TLS", "tcp 636"),
    ("Mail", "SMTP, SMTPS and Submission", "tcp 25,465,587"),
    ("MDNS", "Multicast DNS", "udp 5353"),
    ("MSNP", "Microsoft Notification Protocol", "tcp 1863"),
    ("MSSQL", "Microsoft SQL Server", "tcp 1433"),
    ("Munin", "Munin monitoring", "tcp 4949"),
    ("MySQL", "MySQL and MariaDB", "tcp 3306"),
    (
        "NeighborDiscovery",
        "IPv6 neighbor and router discovery",
        "icmpv6 133; icmpv6 134; icmpv6 135; icmpv6 136",
    ),
    ("NNTP", "Usenet", "tcp 119"),
    ("NNTPS", "Usenet with TLS", "tcp 563"),
    ("NTP", "Network Time Protocol", "udp 123"),
    ("OpenVPN", "OpenVPN", "udp 1194"),
    ("OSPF", "OSPF routing", "89"),
    ("PCA", "pcAnywhere", "tcp 5631; udp 5632"),
    ("Ping", "Echo requests", "icmp 8; icmpv6 128"),
    ("PMG", "The web page of Proxmox Mail Gateway", "tcp 8006"),
    ("POP3", "Mailboxes by POP3", "tcp 110"),
    ("POP3S", "Mailboxes by POP3 with TLS", "tcp 995"),
    ("PostgreSQL", "PostgreSQL", "tcp 5432"),
    ("PPtP", "Point-to-Point Tunneling Protocol", "47; tcp 1723"),
    ("Printer", "Line Printer Daemon", "tcp 515"),
    ("Razor", "Razor spam filter", "tcp 2703"),
    ("Rdate", "The time by rdate", "tcp 37"),
    ("RDP", "Remote Desktop Protocol", "tcp 3389"),
    ("RIP", "Routing Information Protocol", "udp 520"),
    ("RNDC", "Remote control of BIND", "tcp 953"),
    ("Rsync", "Rsync's daemon", "tcp 873"),
    ("SANE", "Network scanners", "tcp 6566"),
    ("SixXS", "SixXS IPv6 tunnels", "tcp 3874; udp 3740,5072,8374; 41"),
    ("SMB", "Windows file sharing", "udp 135,137:139,445; udp 1024:65535 from 137; tcp 135,139,445"),
    ("SMBswat", "Samba's web administration", "tcp 901"),
    ("SMTP", "Mail transfer", "tcp 25"),
    ("SMTPS", "Mail transfer with TLS", "tcp 465"),
    ("SNMP", "Simple Network Management Protocol", "udp 161:162; tcp 161"),
    ("SPAMD", "SpamAssassin", "tcp 783"),
    ("SPICEproxy", "The proxy for SPICE consoles", "tcp 3128"),
    ("Squid", "Squid web proxy", "tcp 3128"),
    ("SSH", "Secure Shell", "tcp 22"),
    ("Submission", "Mail submission", "tcp 587"),
    ("SVN", "Subversion", "tcp 3690"),
    ("Syslog", "Syslog", "udp 514; tcp 514"),
    ("Telnet", "Telnet", "tcp 23"),
    ("Telnets", "Telnet with TLS", "tcp 992"),
    ("TFTP", "Trivial File Transfer Protocol", "udp 69"),
    ("Time", "Time protocol", "tcp 37"),
    ("Trcrt", "Traceroute", "udp 33434:33524; icmp 8; icmpv6 128"),
    ("VNC", "VNC displays 0 to 99", "tcp 5900:5999"),
    ("VNCL", "VNC viewers that listen", "tcp 5500"),
    ("Web", "HTTP and HTTPS", "tcp 80,443"),
    ("Webcache", "Web caches and proxies", "tcp 8080"),
    ("Webmin", "Webmin", "tcp 10000"),
    ("Whois", "Whois", "tcp 43"),
)
MACROS = {row[0].lower(): Macro(*row) for row in _TABLE}
"""The macros by their names in lower case."""
