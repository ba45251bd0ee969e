"""The API methods for guests."""
