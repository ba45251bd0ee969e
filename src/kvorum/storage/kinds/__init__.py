"""The kinds of storage. ``registry`` lists them."""
