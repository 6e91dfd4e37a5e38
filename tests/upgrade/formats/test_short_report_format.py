"""Short reports and compressed requests of release 0.11 are read.

``short-reports-1.json`` has the report of member "a", its request, and the leader's answer, in hex.
The leader "b" has the same report, with one more hash.
"""

import json
from pathlib import Path

from consensus.services.reports.table import REQUEST, ReportTable

SAMPLE = Path(__file__).parents[1] / "stored" / "short-reports-1.json"


def test_a_compressed_answer_with_a_short_report_is_read():
    sample, table = json.loads(SAMPLE.read_text()), ReportTable("a")
    request, answer = (bytes.fromhex(sample[key]) for key in ("request", "answer"))
    own = table.own = sample["report"]
    assert REQUEST.decode(request)["digests"] == table.message()["digests"]
    table.receive(content := REQUEST.decode(answer, request))
    assert table.others == {"b": {**own, "hashes": [*own["hashes"], [9, {"Shop": {"": "cd"}}]]}}
    assert len(REQUEST.encode(content, request)) < len(REQUEST.encode(content)) / 2


def test_an_uncompressed_request_gets_an_uncompressed_answer():
    assert REQUEST.encode([2], b"\xffRYm[1]") == b"\xffRYm[2]"
