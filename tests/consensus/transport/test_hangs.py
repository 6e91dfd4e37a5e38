"""Only connections that keep hanging make a path count as faulty."""

import pytest

from consensus.transport.liveness import Hangs


@pytest.mark.parametrize(
    ("replaced_s", "silent_s", "is_faulty"),
    [
        pytest.param([10, 11.5, 14.5], 1.5, True, id="repeated"),
        pytest.param([10, 11.5], 1.5, False, id="twice"),
        pytest.param([10, 20, 30], 1.5, False, id="rare"),
        pytest.param([10, 10.01, 10.02], 9, False, id="one partition"),
        pytest.param([10, 11.5, 13], 0.01, False, id="paused receiver"),
    ],
)
def test_a_path_is_faulty_while_its_connections_keep_hanging(replaced_s, silent_s, is_faulty):
    hangs = Hangs(silence_s=1.5)
    for now_s in replaced_s:
        hangs.note_replacement(now_s - silent_s, now_s)
    assert hangs.are_repeated(now_s + 3) == is_faulty
    assert not hangs.are_repeated(now_s + 7)
