"""The Jobs page in Chromium, during an incident."""

import pytest

from consensus.testing import ReplicaGroup
from statemachines import Queue
from tests.consensus.console.programs import raftyard
from tests.consensus.console.tabs import MARKUP
from tests.consensus.console.tabs import browser as browser
from tests.consensus.console.tabs import tab as tab
from tests.statemachines.failed_jobs import add_failures

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("console")]

FIRST_ID = "document.querySelector('.jobs td')?.textContent"
HOLD_SECOND_BATCH = """{
    const original = fetch;
    let batches = 0;
    window.fetch = async (url, options) => {
        if (url.endsWith('change-jobs') && ++batches === 2) {
            await new Promise((resolve) => (window.resume = resolve));
        }
        return original(url, options);
    };
}"""

ADMIT_20_JOBS = """{
    const original = fetch;
    window.fetch = async (url, options) => {
        const { ids = [], ...others } = JSON.parse(options.body);
        if (ids.length <= 20) return original(url, options);
        const body = JSON.stringify({ ...others, ids: ids.slice(0, 20) });
        const answer = await (await original(url, { ...options, body })).json();
        return Response.json({ ...answer, error: 'overloaded' });
    };
}"""


@pytest.fixture
def group(tab, tmp_path):
    others = [type(f"Other{number}", (Queue,), {}) for number in range(3)]
    with (
        ReplicaGroup(Queue, *others, size=1, ports=True, checking=False, timeout_s=60) as group,
        raftyard(tmp_path, "console", "--endpoints", group.client_address("a")) as console,
    ):
        group.url = console.url
        yield group


def focus_is_on(tab, name):
    tab.wait(
        f"[document.activeElement].some((it) => !it.ariaBusy && "
        f"(it.ariaLabel ?? it.textContent) === {name!r})"
    )


def test_all_failed_jobs_are_retried_and_discarded_by_keyboard(tab, group):
    (jobs := group.proxy(Queue)).push("fatal"), jobs.claim("w", 1000, deliveries_max=1)
    add_failures(jobs, 352, MARKUP)
    group.advance(180)
    tab.open(group.url, "jobs?queue=Queue&state=failed")
    focus_is_on(tab, "Failed jobs in Queue")
    tab.see("claim expired\n2 min", ".jobs td")
    tab.see(MARKUP, ".jobs td")
    assert tab.texts("main img") == []

    tab.press("Tab", "Enter")
    tab.see_all("dialog td:nth-child(3)", ["352", "1"])
    tab.see_all("dialog td:nth-child(2)", [MARKUP, "claim expired"])
    tab.press("Escape")
    focus_is_on(tab, "Count failures")
    tab.press(*["Tab"] * 6, "Enter")
    tab.see("Job 2 is back", "#toasts")
    focus_is_on(tab, "Retry job 3")
    tab.press("Tab", "Enter")
    tab.see("Discard job 3?", "dialog")
    tab.press("Tab", "Enter")
    focus_is_on(tab, "Discard job 4")

    tab.page.evaluate(HOLD_SECOND_BATCH)
    tab.page.evaluate("document.querySelector('.jobs h2').focus()")
    tab.press("Tab", "Tab", "Tab", "Enter")
    tab.see("Also retry 1 job with an expired claim", "dialog")
    tab.press("Tab", "Tab", "Enter")
    tab.see("Retried 100 of 350 jobs", "dialog")
    tab.press("Escape")
    tab.page.evaluate("resume()")
    tab.see("Retried 200 of 350 jobs", "#toasts")
    focus_is_on(tab, "Retry all")
    assert jobs.size()["failed"] == 151

    tab.press("Enter")
    tab.confirm("Retry")
    tab.see_all(".jobs td:first-child", ["1"])
    focus_is_on(tab, "Retry all")
    tab.press("Tab", "Enter")
    tab.see("Discard 1 failed job?", "dialog")
    tab.confirm("Discard")
    tab.see("There are no failed jobs")
    focus_is_on(tab, "Failed jobs in Queue")
    assert jobs.size()["free"] == 351


def test_waiting_retries_run_now_on_a_phone(tab, group):
    (jobs := group.proxy(Queue)).push("scheduled", delay_ms=3_600_000)
    add_failures(jobs, 299, "E" * 100, deliveries_max=0)
    tab.resize(375, 667)
    tab.open(group.url, "jobs")
    tab.click("300 delayed in Queue")
    for link, first in (("Next page", 1), ("Next page", 101), ("Previous page", 201), ("", 101)):
        tab.wait(f"{FIRST_ID} === '{first}'")
        tab.wait("document.querySelector('.jobs td').getBoundingClientRect().top < innerHeight")
        tab.wait("document.querySelector('.jobs h2').getBoundingClientRect().top >= 0")
        assert tab.page.evaluate("document.documentElement.scrollWidth") <= 375
        assert ("Next page" in tab.texts(".jobs a")) == (first != 201)
        if link:
            tab.click(link)
    tab.click("Run now: job 101")
    tab.see("Job 101 is back", "#toasts")
    tab.click("Run all retries now")
    tab.see("Run 298 jobs now?", "dialog")
    tab.confirm("Run now")
    tab.see("There are no further delayed jobs")
    tab.click("Previous page")
    tab.see_all(".jobs td:first-child", ["1"])
    assert tab.texts(".jobs td button") == ["Discard"]

    tab.click("299 free in Queue")
    tab.click("Discard job 2")
    jobs.claim("w", 60_000)
    tab.confirm("Discard")
    tab.see("a worker had claimed it", "#toasts")


def test_a_discard_without_a_majority_says_what_may_have_happened(tab, tmp_path):
    with ReplicaGroup(Queue, ports=True, checking=False, timeout_s=60) as group:
        add_failures(group.proxy(Queue), 150, "KeyError")
        leader = group.leader()
        others = [name for name in group.names if name != leader]
        arguments = "console", "--endpoints", group.client_address(leader), "--timeout", "2"
        with raftyard(tmp_path, *arguments) as console:
            tab.open(console.url, "jobs?queue=Queue&state=failed")
            tab.page.evaluate(HOLD_SECOND_BATCH)
            tab.click("Discard all")
            tab.click("Discard", "dialog button")
            tab.wait("window.resume")
            for name in others:
                group.stop(name, crash=True)
            tab.page.evaluate("resume()")
            tab.see("Discarded 100 of 150 jobs. 50 more may have been discarded. Then", "dialog")
            group.start(others[0])
            group.proxy(Queue).push("the group works again")
            tab.confirm("Discard")
            tab.see("of 150 jobs", "#toasts")
            assert "left that state" not in tab.texts("#toasts")[0]
            tab.see("There are no failed jobs")


def test_a_further_attempt_sends_only_the_jobs_without_a_result(tab, group):
    add_failures(jobs := group.proxy(Queue), 30, "KeyError")
    tab.open(group.url, "jobs?queue=Queue&state=failed")
    tab.page.evaluate(ADMIT_20_JOBS)
    tab.click("Retry all")
    tab.click("Retry", "dialog button")
    tab.see("Retried 20 of 30 jobs. Then: overloaded", "dialog")
    tab.confirm("Retry")
    tab.see_all("#toasts", ["Retried 30 of 30 jobs."])
    assert jobs.size()["free"] == 30
