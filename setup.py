"""What setup.cfg cannot hold: the C extension. If it cannot be built, it is left out."""

from setuptools import Extension, setup

setup(
    ext_modules=[Extension("kvstore.mvcc._speedups", ["kvstore/mvcc/_speedups.c"], optional=True)]
)
