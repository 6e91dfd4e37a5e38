"""Damage to one member's data, of each kind and at each time."""
