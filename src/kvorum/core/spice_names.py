"""The host name and ports for SPICE clients, which the viewer file, the tickets and the proxy share."""

PREFIX = "pvespiceproxy"
"""The prefix of the host name that a SPICE client connects to. That host name is a ticket, and a colon
follows the prefix."""
TLS_PORT = 61000
"""The port that the client requests with that host name. Nothing listens on it."""
PROXY_PORT = 3128
"""The port of each node's proxy (spiceproxy.socket)."""
