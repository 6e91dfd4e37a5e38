"""Logged calls with metadata, which release 0.10 has introduced."""

from datetime import date

import pytest

from consensus import MethodMachine, command, context
from consensus.machines.signatures.encoding import Call
from consensus.machines.signatures.metadata import with_metadata
from consensus.types import Entry

METADATA = {"user": "zoë", "traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"}
META = (
    b',"meta":{"user":"zo\\u00eb",'
    b'"traceparent":"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"}'
)
REST = b',"checked":true,"defaults":{"copies":"1"},"atomic":true%s,"method":"sign"}'
SAMPLES = [
    (7, b'{"args":{"paper":7}' + REST),
    (date(2030, 1, 31), b'{"values":{"paper":{"$":"date","$":"2030-01-31"}}' + REST),
]


class Desk(MethodMachine):
    @command(atomic=True)
    def sign(self, paper, copies=1):
        return paper, context.metadata()


@pytest.mark.parametrize(("paper", "logged"), SAMPLES)
@pytest.mark.parametrize(("metadata", "text"), [(METADATA, META), ({}, b"")])
def test_a_call_is_written_and_read_as_in_the_sample(paper, logged, metadata, text):
    desk = Desk()
    call = Call("sign", {"paper": paper}).encode(Desk._raftyard_methods.codec)
    assert desk.prepare_command(with_metadata(call, metadata)) == logged % text
    for index in 1, 2:  # the second run has a cached form
        assert desk.apply(Entry(1, index, 0, logged % text)) == (paper, metadata)
