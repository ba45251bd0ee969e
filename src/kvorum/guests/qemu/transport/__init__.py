"""Serves volumes to another node by NBD with TLS, and connects to such a server."""
