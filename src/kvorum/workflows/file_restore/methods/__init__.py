"""The API methods for single files."""
