"""``Table``: the mapping, its encoded rows, the order of their keys, and their tree."""
