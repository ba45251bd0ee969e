"""Has the operations and API methods that only containers have."""
