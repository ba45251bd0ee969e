"""Provides the API methods below ``/access``, and the methods that change pools."""
