"""The API methods about nodes, and about the resources of the whole cluster."""
