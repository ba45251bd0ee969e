"""The API methods of the self-test."""
