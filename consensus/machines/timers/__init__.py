"""The pending timers of a machine, their keys, and their local times."""
