"""Defines the SPICE constants that are shared by the viewer file, the tickets and the proxy."""

PREFIX = "pvespiceproxy"
"""The prefix of every SPICE ticket. In the ticket, a colon follows it.

A SPICE client sends the ticket to the proxy in place of the host name that it wants to connect to.
"""
TLS_PORT = 61000
"""The port that a SPICE client asks the proxy to connect to. It is a placeholder: nothing listens on it."""
PROXY_PORT = 3128
"""The port of each node's proxy (spiceproxy.socket)."""
