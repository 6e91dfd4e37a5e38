"""Encoding of proposals inside PySyncObj commands."""

from __future__ import annotations

import base64

import google_crc32c
import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus import Proposal, ProposalId, StorageError
from consensus.engines.pysyncobj.frames import (
    FRAME_BYTES_MAX,
    FRAME_COMMANDS_MAX,
    Frame,
    FrameKey,
    decode_frame,
    encode_frame,
    split_proposals,
)

numbers = st.integers(0, 2**64 - 1)
proposals = st.builds(
    Proposal,
    st.builds(ProposalId, numbers, numbers, numbers),
    st.integers(-(2**63), 2**63 - 1),
    st.binary(max_size=200),
)
frames = st.builds(
    Frame,
    st.builds(FrameKey, numbers, numbers, numbers),
    st.integers(0, 2**32 - 1),
    st.lists(proposals, max_size=5).map(tuple),
)


@given(frames)
def test_a_frame_is_decoded_as_it_was_encoded(frame: Frame) -> None:
    text = encode_frame(frame)
    assert text.isascii()
    assert decode_frame(text) == frame


@given(frames, st.data())
def test_every_changed_character_is_detected(frame: Frame, data: st.DataObject) -> None:
    text = encode_frame(frame)
    place = data.draw(st.integers(0, len(text) - 1))
    letter = data.draw(st.sampled_from("ABab01+/=\x00é"))
    changed = text[:place] + letter + text[place + 1 :]
    try:
        assert decode_frame(changed) == frame
    except StorageError:
        assert changed != text


def test_a_frame_of_another_version_is_refused() -> None:
    data = bytearray(base64.b64decode(encode_frame(Frame(FrameKey(1, 2, 3), 0, ()))))
    data[0] = 9
    data[-4:] = google_crc32c.value(bytes(data[:-4])).to_bytes(4, "little")
    with pytest.raises(StorageError, match="version 9"):
        decode_frame(base64.b64encode(data).decode())


@given(st.lists(st.integers(0, FRAME_BYTES_MAX * 2), max_size=12))
def test_frames_are_split_by_size_in_order(sizes: list[int]) -> None:
    given_ = [Proposal(ProposalId(1, 1, n), 0, bytes(size)) for n, size in enumerate(sizes)]
    groups = list(split_proposals(given_))
    assert [proposal for group in groups for proposal in group] == given_
    for group in groups:
        assert len(group) == 1 or sum(len(item.command) for item in group) <= FRAME_BYTES_MAX


def test_many_small_commands_are_split_too() -> None:
    many = [Proposal(ProposalId(1, 1, n), 0, b"x") for n in range(2 * FRAME_COMMANDS_MAX + 1)]
    assert list(map(len, split_proposals(many))) == [FRAME_COMMANDS_MAX, FRAME_COMMANDS_MAX, 1]
