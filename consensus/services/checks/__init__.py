"""Checks that observe the machines of a member and report problems. They change no state."""
