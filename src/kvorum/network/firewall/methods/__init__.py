"""The API methods of the firewall."""
