"""Runs the same generated programs and histories in the three modes of ``runtime/fast_paths.py``.

``python -m tests.fast_paths FIRST STOP`` compares a range of seeds. A new fast path needs a switch,
a line in ``inventory.py``, and a step in ``histories.py`` that reaches it.
"""
