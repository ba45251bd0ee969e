"""The API methods for containers, and with them the commands of ``pct``."""
