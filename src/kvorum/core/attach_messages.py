"""Defines the messages between ``pct exec`` and a container on another node.

The client's first message is the request, as JSON. Each further message begins with a byte for its kind.

Both sides acknowledge data once they have passed it on, and send at most ``WINDOW`` messages ahead. So a slow
reader never blocks the connection, which would look like a dead node and hold up the websocket's pings.
"""

DATA = b"1"
"""Input from the client, or output from the program. Empty input is its end."""
ERRORS = b"2"
"""The program's error output."""
ACKNOWLEDGED = b"a"
SIZE = b"s"
"""The terminal's new size, as ``COLUMNS ROWS``."""
EXIT = b"x"
"""The program's exit status, in digits. This is the last message."""

CHUNK_BYTES = 64 << 10
WINDOW = 16
