"""The constants for SPICE connections that the viewer file, the tickets and the proxy share."""

PREFIX = "pvespiceproxy"
"""The prefix of the pseudo host name that a SPICE client asks the proxy for. That name is really a ticket,
which begins with this prefix and a colon."""
TLS_PORT = 61000
"""The port that a SPICE client asks the proxy to connect to. It is a placeholder: nothing listens on it."""
PROXY_PORT = 3128
"""The port of each node's proxy (spiceproxy.socket)."""
