"""The API methods of the guests' networks."""
