"""Notices lost nodes, full storages and crashed guests, and sends the notifications about them."""
