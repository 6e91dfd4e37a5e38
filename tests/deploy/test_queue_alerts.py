"""The alerts for queues, with the metrics of a real member and real workers."""

import pytest

from consensus import Refused
from consensus.testing import ReplicaGroup
from statemachines import Queue, consume
from tests.deploy.scrapes import Scrapes

pytestmark = pytest.mark.slow

STUCK = "stream", "batch", "refused_acks", "stream_of_old_workers"
QUIET = "scheduled", "polling", "one_bad_job", "one_bad_job_alone", "batch_among_good_jobs"


def work(job):
    if job.item == "bad":
        raise PermissionError
    if job.item == "released":
        job.release(delay_s=60)


def test_an_alert_fires_within_30_minutes_only_if_jobs_fail_and_none_finishes(tmp_path, caplog):
    caplog.set_level("CRITICAL", "statemachines")
    kinds = {name: type(name, (Queue,), {}) for name in (*STUCK, *QUIET)}
    with ReplicaGroup(*kinds.values(), size=1, checking=False, timeout_s=60) as group:
        queues = {name: group.proxy(kind) for name, kind in kinds.items()}
        scrapes = Scrapes(group, tmp_path)
        for _ in range(10):
            queues["batch"].push("bad"), queues["batch_among_good_jobs"].push("bad")
            queues["refused_acks"].push("slow")
            queues["scheduled"].push("good", delay_ms=86_400_000)
        queues["one_bad_job"].push("bad"), queues["one_bad_job_alone"].push("bad")
        queues["polling"].push("released")
        slow = queues.pop("refused_acks")
        for minute in range(30):
            if minute < 10:
                queues["stream_of_old_workers"].push("released")
            if minute % 3 == 0:
                queues["stream"].push("bad")
                queues["one_bad_job"].push("good"), queues["batch_among_good_jobs"].push("good")
            claim = slow.claim("worker", 1000)
            # The steps are short at first, so that the retries come at their real times.
            for step_s in (0, 1, 2, 4, 8, 16) if minute == 0 else (60,):
                group.advance(step_s)
                for queue in queues.values():
                    if queue.size()["free"]:
                        consume(queue, idle_s=0, ttl_s=3600, deliveries_max=100).run(work)
            with pytest.raises(Refused):
                slow.ack(claim["id"], claim["receipt"])
            scrapes.add()
        scrapes.assert_fired(*(("RaftyardQueueStuck", name) for name in STUCK))
