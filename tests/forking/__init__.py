"""Starts the project's programs by forking a process that has already imported them.

Imports take nine tenths of a member's start. While ``Forking`` is installed, ``subprocess.Popen``
asks a *warm parent* (``parent.py``) for each command that ``commands.py`` knows. The new process is
an ordinary child of the caller, with the caller's descriptors, directory and environment. So
neither the product nor a test needs to know about the fork.

Any other command gets a new interpreter. So does each command of a test with the mark
``new_interpreter``, and each command while no parent is ready. ``pytest --new-interpreters`` turns
forking off.
"""
