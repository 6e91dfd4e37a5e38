"""Each file and folder of a data directory fails, on one member or on all of them.

``python -m tests.file_faults`` runs the whole matrix, which takes hours; see its ``--help``.
"""
