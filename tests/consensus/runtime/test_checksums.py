"""The checksum in Python equals that of the library, and is used without its C extension."""

import subprocess
import sys
from random import Random

import google_crc32c

from consensus.runtime.checksums import BLOCK_SIZES, extend_in_python


def test_equal_to_the_library_around_every_block_boundary():
    rng = Random(1)
    ends = [size * count + more for size in BLOCK_SIZES for count in (2, 3) for more in range(6)]
    for length in (*range(500), *ends, 1_000_000):
        for data in (rng.randbytes(length), b"\xff" * length):
            crc = rng.getrandbits(32)
            assert extend_in_python(crc, data) == google_crc32c.extend(crc, data), length


def test_used_without_the_extension_of_the_library():
    program = """
import sys
sys.modules["google_crc32c._crc32c"] = None
from consensus.runtime.checksums import *
assert extend_crc32c is extend_in_python and crc32c(b"123456789") == 0xE3069283
"""
    subprocess.run([sys.executable, "-Werror", "-c", program], check=True)
