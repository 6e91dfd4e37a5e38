"""The codec uses the layers above it only through what they pass to it."""

import re
from pathlib import Path

from consensus import codec


def test_the_codec_reads_no_private_attribute_of_a_machine():
    """No import contract sees such an attribute. ``TableUser`` has what tables need."""
    paths = list(Path(codec.__file__).parent.rglob("*.py"))
    private = re.compile(r"\._raftyard_\w+|[\"']_raftyard_\w+")
    assert len(paths) > 20
    assert [(path.name, each) for path in paths for each in private.findall(path.read_text())] == []
