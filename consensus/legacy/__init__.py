"""Code that only reads the data of earlier releases, or replays their logs by their rules.

A log entry must always give the result that it gave when it was written, because callers have
acted on that result. So a defect that a later release has corrected is kept here, and must not be
corrected. Someone who reads the code for its current behaviour can skip this package.

A new group never loads it. Other packages therefore import its modules only inside the function
that has found old data, with an ordinary ``import`` statement, which PyInstaller can follow.
``setup.cfg`` lists the modules that may do so. This package may import the current code.
"""
