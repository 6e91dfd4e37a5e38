"""PySyncObj as published, with its own journal and dump, and scenarios for its known defects.

The control of each scenario is the same program on ``consensus.syncobj``.
"""
