"""Creates values from their tags and contents. ``writing`` does the opposite."""
