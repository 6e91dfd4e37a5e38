"""The kinds of classes that a value can have, and how each kind is taken apart and rebuilt."""
