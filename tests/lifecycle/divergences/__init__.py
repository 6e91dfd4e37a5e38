"""Histories in which one member, or all of them, diverge at an arbitrary moment.

They are rollouts with a further machine, whose command ``mark`` stores a value that depends on the
host. The model cannot predict such a value, so ``marks`` has its own checks, and clears the value
before the other invariants run. The operator does only what the status advises.
"""
