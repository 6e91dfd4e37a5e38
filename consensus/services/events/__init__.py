"""The events that commands emit, and their named consumers."""
