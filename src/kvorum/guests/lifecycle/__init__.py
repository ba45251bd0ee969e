"""Starts and stops guests.

When the host boots or shuts down, this package also starts or shuts down its guests in the configured order.
"""
