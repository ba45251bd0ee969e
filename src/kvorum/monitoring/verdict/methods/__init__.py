"""The API methods about the protection of guests."""
