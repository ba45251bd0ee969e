"""The API methods for metric servers and for the figures themselves."""
