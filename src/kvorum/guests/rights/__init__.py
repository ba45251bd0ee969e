"""Checks what the caller of an API method may do to a guest's settings and volumes."""
