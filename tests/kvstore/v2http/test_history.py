"""v2 clients cannot compact, so a member without a retention names that setting."""

import re
from types import SimpleNamespace

import httpx
import pytest

from tests.kvstore.rpc.member import post, running_member

FLAG = "--auto-compaction-retention"


@pytest.mark.parametrize("retention", ["0", "1h"])
async def test_the_first_write_and_the_refusal_at_the_quota_name_the_flag(
    tmp_path, retention, monkeypatch
):
    warnings = []
    monkeypatch.setattr("kvstore.v2http.app.log", SimpleNamespace(warning=warnings.append))
    flags = ("--enable-v2", "--quota-backend-bytes=1000000", f"{FLAG}={retention}")
    async with (
        running_member(tmp_path, *flags) as (_, address),
        httpx.AsyncClient(base_url=f"http://{address}/v2/keys", timeout=60) as http,
    ):
        await http.get("a")
        assert not warnings
        assert (await http.put("a")).is_success
        assert [FLAG in text for text in warnings] == ([True] if retention == "0" else [])
        refusal = (await http.put("a", data={"value": "x" * 1_000_000})).json()
        (revision,) = re.findall(r"kvctl compaction (\d+).* kvctl alarm disarm", refusal["cause"])
        compaction = http.base_url.join("/v3/kv/compaction")
        compacted = await post(http, compaction, {"revision": revision})
        assert compacted["header"]["revision"] == revision
    assert len(warnings) <= 1
    assert refusal["errorCode"] == 209
    assert refusal["cause"].startswith("etcdserver: mvcc: database space exceeded")
    assert (FLAG in refusal["cause"]) == (retention == "0")
    assert len(refusal["cause"].split()) <= 50  # the limit of each message
