"""An HTTP CONNECT proxy that only connects SPICE clients to guests."""
