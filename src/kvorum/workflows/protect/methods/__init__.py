"""The API methods of Protect."""
