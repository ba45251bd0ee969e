"""The API methods that update the whole cluster."""
