"""Loads a user's program, and tries it on stored data. ``consensus.deployment`` has the rules."""
