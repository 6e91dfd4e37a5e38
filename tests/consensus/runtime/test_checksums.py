"""The checksums equal those of google-crc32c, with which releases up to 0.12 wrote their files."""

from random import Random

import google_crc32c

from consensus.runtime.checksums import crc32c, extend_crc32c


def test_sums_and_continued_sums_equal_those_of_old_releases():
    rng = Random(1)
    for length in (*range(600), 16_383, 16_384, 1_000_003):
        for data in (rng.randbytes(length), bytes(length), b"\xff" * length):
            assert crc32c(data) == google_crc32c.value(data), length
            for start in 0, 0xFFFFFFFF, rng.getrandbits(32):
                assert extend_crc32c(start, data) == google_crc32c.extend(start, data), length
