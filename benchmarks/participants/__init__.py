"""The cost of many members, watchers and lock holders."""
