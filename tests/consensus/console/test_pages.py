"""The console in Chromium."""

from __future__ import annotations

import contextlib
import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import httpx
import pytest

from consensus import MethodMachine, Refused, Replica, Table, command, context, query
from consensus.launcher.ports import free_addresses
from consensus.report import GroupReport, Histogram, MemberDetails, MemberView
from consensus.runtime.security.credentials import create_credential
from statemachines import Queue, subscribe
from tests.consensus.console.programs import TIMEOUT_S, raftyard
from tests.consensus.console.tabs import MARKUP
from tests.consensus.console.tabs import browser as browser
from tests.consensus.console.tabs import tab as tab
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("console")]

SECRET = "a secret for this test only"
ORDER = UUID(int=2**100)
PAGES = {
    "overview": "Needs attention",
    "state?path=shop&path=orders": "Next page",
    "log": "shop.fill",
    "timers": "shop.remind",
    "jobs?queue=mails&state=free": "Next page",
    "calls": "Applied commands",
}


@dataclass
class Order:
    note: str
    price: Decimal


class Shop(MethodMachine):
    def __init__(self) -> None:
        self.orders: Table[int, Order] = Table()

    @command
    def fill(self, note: str) -> None:
        for number in range(120):
            self.orders[number] = Order(note, Decimal(number))
        context.schedule(self.remind, every=0.5, key=note)
        context.schedule(self.expire, after=0.001, key=ORDER)
        context.emit(note)

    @command
    def expire(self) -> None:
        raise KeyError

    @command
    def remind(self) -> None:
        raise ZeroDivisionError

    @command
    def add(self, number: int, price: Decimal, note: str = "none") -> Order:
        if number in self.orders:
            raise Refused(MARKUP)
        self.orders[number] = Order(note, price)
        return self.orders[number]

    @command
    def replace(self, number: int, order: Order) -> None:
        self.orders[number] = order

    @query
    def statistics(self) -> int:
        time.sleep(0.6)
        return 2**70


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    """A member with a secret, a failing timer, a consumer that has stopped, jobs, no backups."""
    peer, client = free_addresses(2)
    directory = tmp_path_factory.mktemp("member")
    replica = Replica(peer, [], directory, client_address=client, secret=SECRET)
    shop = replica.replicate(Shop(), "shop")
    mails = replica.replicate(Queue(), "mails")
    with replica:
        for _ in range(3):
            mails.push([MARKUP, 2**70])
            claim = mails.claim("worker", 3_600_000)
            mails.fail_item(claim["id"], claim["receipt"])
        for _ in range(102):
            mails.push(MARKUP * 10)
        mails.claim(MARKUP, 3_600_000)
        mails.push("later", delay_ms=3_600_000)
        shop.fill(MARKUP)
        for _ in subscribe(shop, name="billing"):
            break
        shop.statistics()
        yield client


@pytest.fixture(scope="module")
def url(address, tmp_path_factory):
    arguments = ("console", "--endpoints", address)
    with raftyard(
        tmp_path_factory.mktemp("console"), *arguments, RAFTYARD_SECRET=SECRET
    ) as console:
        yield console.url


def test_the_overview_names_what_needs_attention(tab, url):
    tab.open(url)
    tab.see("shop.statistics took more than 0.5 s", ".problems")
    tab.see("timer of shop.remind has failed with ZeroDivisionError", ".problems")
    tab.see("No member saves backups", ".problems")
    tab.see("billing\nshop\n\t\nNot running", "tr")
    tab.see("1 event", "td")
    tab.wait("document.querySelector('.chart polyline')")


def test_an_operator_lists_retries_and_discards_jobs(tab, url):
    tab.open(url)
    tab.see("The queue mails has 3 failed jobs", ".problems")
    tab.click("3 failed in mails")
    tab.see(f'["{MARKUP}", {2**70}]', ".jobs td")
    tab.click("Retry job 1")
    tab.see_all(".jobs td:first-child", ["2", "3"])
    for counted, text, job in (
        ("2 failed", MARKUP, 2),
        ("1 claimed", MARKUP, 4),
        ("1 delayed", "later", 106),
    ):
        tab.click(f"{counted} in mails")
        tab.see(text, ".jobs td")
        assert tab.texts("main img") == []
        tab.click(f"Discard job {job}")
        tab.confirm("Discard")
        tab.see(f"Job {job} was discarded", "#toasts")
    tab.see("There are no delayed jobs")
    tab.click("102 free in mails")
    tab.click("Next page")
    tab.see_all(".jobs td:first-child", ["104", "105"])
    tab.see_all("main td a", ["102", "0", "0", "1"])


def test_the_log_marks_errors_and_a_form_shows_the_fields_of_a_record(tab, url):
    tab.open(url, "log?kind=timer")
    tab.see("raised ZeroDivisionError", ".badge")
    tab.open(url, "calls?method=shop.replace")
    tab.see('Order is {"note": str, "price": Decimal}', "form")


def test_the_state_is_paged_with_the_keyboard(tab, url):
    tab.open(url, "state")
    tab.click("shop")
    tab.click("orders")
    tab.see("Next page")
    tab.page.evaluate("document.getElementById('next').focus()")
    tab.press("Enter")
    tab.wait("document.querySelector('td').textContent === '50'")
    assert tab.focused() == "Next page"
    tab.type("Key or position", "119")
    tab.press("Enter")
    tab.see_all(".breadcrumbs li", ["Machines", "shop", "orders", "119"])
    tab.type("Key or position", "price")  # a short page has the box too
    tab.press("Enter")
    tab.see_all("pre", ["119"])
    tab.go("state?path=shop&path=orders&path=absent")
    tab.see("has no item absent", "[role=alert]")


def test_a_table_is_filtered_by_a_field(tab, url):
    tab.open(url, "state?path=shop&path=orders")
    tab.type("Field", "price")
    tab.type("Has the value", "113")
    tab.press("Enter")
    tab.see_all("td:first-child", ["113"])
    tab.see("Found 1 in", "[role=status]")
    tab.type("Field", "prize")
    tab.press("Enter")
    tab.see("has the field prize", "[role=status]")
    tab.click("Show all")
    tab.wait("document.querySelector('td')?.textContent === '0'")


def test_a_record_is_typed_on_several_lines(tab, url):
    tab.open(url, "calls?method=shop.replace")
    tab.type("number", "7")
    tab.type("order", '{\n"note": "tea",\n"price": "2"\n}')
    tab.wait("document.activeElement.value.split('\\n').length === document.activeElement.rows")
    tab.click("Run command")
    tab.confirm("Run")
    tab.see("Index", "[role=status]")


def test_a_command_is_converted_confirmed_and_found_in_the_log(tab, url):
    tab.open(url, "calls?method=shop.add")
    tab.type("number", str(2**64 + 1))
    tab.type("price", "cheap")
    tab.press("Enter")
    tab.confirm("Run")
    tab.see("price", "[role=alert]")
    tab.type("price", "0.10")
    for shown in ('"price": "0.10"', "refused"):
        tab.click("Run command")
        tab.confirm("Run")
        tab.see(shown, "[role=status]")
    tab.see(MARKUP, "pre")
    tab.click("shop.statistics")
    tab.press("Enter")
    tab.see(str(2**70), "pre")
    tab.click("Log")
    tab.type("Text in the arguments", str(2**64 + 1))
    tab.press("Enter")
    tab.see_all("td strong", ["shop.add", "shop.add"])
    tab.see(str(2**64 + 1), "td")
    assert [("refused" in row) for row in tab.texts("tbody tr")] == [True, False]
    assert all("GMT" in each or "UTC" in each for each in tab.texts("td time"))


@pytest.mark.parametrize(
    ("name", "text"), [("Command", "expire"), ("Text in the arguments", str(ORDER))]
)
def test_the_log_finds_the_entry_of_a_timer(tab, url, name, text):
    tab.open(url, "log")
    tab.type(name, text)
    tab.press("Enter")
    tab.see_all("td strong", ["shop.expire"])


def test_a_response_that_breaks_off_is_not_an_answer(tab, url):
    """That also happens if the user leaves the page while the browser reads the response."""
    tab.open(url, "calls?method=shop.statistics")
    tab.see("Run query", "button")
    tab.page.evaluate("""
        window.broken = 0;
        window.fetch = async (path) => {
            window.broken += path === 'api/methods';
            return new Response('{"meth');
        };
    """)
    tab.wait("window.broken > 1")
    tab.click("Run query")
    tab.see("does not answer", "main [role=alert]")


def test_a_kept_timer_is_listed(tab, url):
    tab.open(url, "timers")
    tab.see("1 kept; see raftyard timers")
    tab.wait("/shop.expire[^]*KeyError[^]*Kept for/.test(document.querySelector('main').innerText)")


@pytest.mark.parametrize(("number", "note"), [(1001, "null"), (1002, "[1]")])
def test_a_string_can_look_like_json(tab, url, number, note):
    tab.open(url, "calls?method=shop.add")
    for name, text in ("number", str(number)), ("price", "1"), ("note", note):
        tab.type(name, text)
    tab.press("Enter")
    tab.confirm("Run")
    tab.see(f'"note": "{note}"', "[role=status]")


@pytest.mark.parametrize(("theme", "width"), [("light", 1240), ("dark", 375)])
def test_pages_show_stored_text_as_text_and_fit_the_screen(tab, url, theme, width):
    tab.resize(width, 800)
    tab.open(url)
    tab.choose("Theme", theme)
    colour = "rgb(245, 246, 248)" if theme == "light" else "rgb(18, 21, 25)"
    tab.wait(f"getComputedStyle(document.body).backgroundColor === '{colour}'")
    for fragment, text in PAGES.items():
        tab.go(fragment)
        tab.see(text, "main")
        if fragment != "calls":
            tab.see(MARKUP, "main")
        assert tab.page.evaluate("document.querySelectorAll('main img').length") == 0
        assert tab.page.evaluate("document.documentElement.scrollWidth") <= width, fragment


def test_a_credential_for_queries_shows_what_it_may_and_why_not_more(tab, address, tmp_path):
    arguments, credential = (
        ("console", "--endpoints", address),
        create_credential(SECRET, "queries"),
    )
    with raftyard(tmp_path, *arguments, RAFTYARD_SECRET=credential) as console:
        tab.open(console.url)
        tab.see("1 of 1 member available")
        for page in ("state", "log"):
            tab.go(page)
            tab.see(page.title(), "h1")
            tab.see("credential", "[role=alert]")
        tab.go("jobs?queue=mails&state=failed")
        tab.see("credential cannot retry or discard", ".jobs")
        assert tab.texts(".jobs button") == ["Count failures", "Refresh"] and tab.texts(".jobs td")
        tab.go("calls?method=shop.add")
        tab.see("credential cannot run commands")
        assert tab.texts("main button") == []
        denied = console.call("change-jobs", queue="mails", command="discard_item", ids=[3])
        assert "credential" in denied["error"] and not denied["results"]
        assert "credential" in console.call("command", method="shop.remind")["message"]
        assert console.call("query", method="shop.statistics")["status"] == "answered"
        console.process.send_signal(signal.SIGINT)
        assert console.process.wait(TIMEOUT_S) == 0
        assert console.output.endswith("Ctrl-C stops it.\n")


@pytest.mark.new_interpreter
def test_ctrl_c_during_requests_prints_nothing(address, tmp_path):
    answers = []

    def poll():
        with contextlib.suppress(httpx.TransportError):
            while True:
                answers.append(console.call("timers"))

    with (
        ThreadPoolExecutor(8) as pool,
        raftyard(tmp_path, "console", "--endpoints", address, RAFTYARD_SECRET=SECRET) as console,
    ):
        pollers = [pool.submit(poll) for _ in range(8)]
        wait_until_sync(lambda: len(answers) > 16, TIMEOUT_S)
        console.process.send_signal(signal.SIGINT)
        assert console.process.wait(TIMEOUT_S) == 0
    for poller in pollers:
        poller.result()
    assert console.output.endswith("Ctrl-C stops it.\n")
    assert [answer for answer in answers if "timers" not in answer] == []


def test_percentiles_are_interpolated_within_a_bucket(tab, url):
    tab.open(url)
    cases = "[[[0, 4, 0], 0.5], [[2, 0, 0], 0.5], [[0, 0, 1], 0.99], [[0, 0, 0], 0.5]]"
    assert tab.run("samples", f"{cases}.map((it) => m.percentile([1, 2], ...it))") == [
        1.5,
        0.5,
        2,
        None,
    ]


def test_details_without_counters_give_no_rate(tab, url):
    def report(**counters):
        details = MemberDetails("leader", 1, 1, 1, **counters)
        member = MemberView("a", "a:1", "leader", reachable=True, details=details)
        return GroupReport("a", "a", 1, (member,)).to_json()

    counted = [report(uptime_s=n, query_seconds=Histogram((1,), (3 * n, 0))) for n in (1, 2)]
    tab.open(url, "timers")
    rates = f"""{{
        const history = new m.History();
        for (const report of {json.dumps([report(), *counted])}) history.add(0, report);
        return history.samples.map(({{ queries }}) => String(queries.rate));
    }}"""
    assert tab.run("samples", rates) == ["null", "null", "3"]


WITH_QUERY = """
import consensus, statemachines

class Queue(statemachines.Queue):
    @consensus.query
    def added(self):
        pass

Shop = Queue
"""


def click_with_mouse(tab, selector: str, count: int) -> None:
    """Send one click of a series, so that ``count`` is 2 for the end of a double click."""
    box = tab.page.evaluate(
        f"document.querySelector('{selector}').getBoundingClientRect().toJSON()"
    )
    for kind in "mousePressed", "mouseReleased":
        place = {"x": box["x"] + 5, "y": box["y"] + 5, "button": "left"}
        tab.page.call("Input.dispatchMouseEvent", type=kind, clickCount=count, **place)


def test_a_user_kills_the_leader_and_sees_a_refused_source(tab, tmp_path: Path):
    source = tmp_path / "shop.py"
    source.write_text("from statemachines import Queue as Shop")
    with raftyard(tmp_path, "dev", "shop:Shop") as console:
        tab.open(console.url)
        tab.see("Healthy", ".tiles")
        console.call("command", method="push", arguments={"item": "x"})
        tab.click("1 free in Queue")  # the methods of a single machine have no prefix
        tab.click("Discard job 1")
        tab.confirm("Discard")
        tab.see("There are no free jobs")
        tab.go("overview")
        tab.see("Healthy", ".tiles")
        leader = tab.texts(".tiles dd > span")[1]
        tab.page.evaluate(f"document.getElementById('process-{leader}').focus()")
        tab.press("Enter")
        tab.see("was elected for term", ".changes")
        tab.see(f"The member {leader} does not answer", ".problems")
        tab.see("tolerates no further failure", ".problems")
        tab.wait(
            "document.activeElement.textContent === 'Start' && !document.activeElement.ariaBusy"
        )
        tab.press("Enter")
        tab.see(f"{leader} is back", ".changes")
        tab.see("Healthy", ".tiles")
        tab.click(f"Output of {leader}")
        tab.see("ready", "dialog pre")
        tab.press("Escape")

        tab.go("calls?method=push")
        tab.type("item", "once")
        for clicks in 1, 2:
            click_with_mouse(tab, "main button", clicks)
            tab.see("Index", "[role=status]")
        assert json.loads(console.call("query", method="size")["text"])["free"] == 1
        source.write_text(WITH_QUERY)
        tab.see("added", ".methods")
        assert tab.page.evaluate("document.querySelector('[name=item]').value") == "once"
        console.wait_for("All members run")

        tab.go("overview")
        source.write_text("Shop = = 1")
        tab.see("SyntaxError", "#banner")
        tab.see("3 of 3 members available")
        assert "Reset" not in tab.texts("#banner")[0] + console.output
        tab.click("Reset data")
        tab.click("Delete the data")
        tab.see("Nothing was deleted", "dialog")
        assert json.loads(console.call("query", method="size")["text"])["free"] == 1
        source.write_text(WITH_QUERY)
        tab.click("Delete the data")
        console.wait_for("The data were deleted")
    assert console.process.returncode == 0
    assert not list(tmp_path.glob("raftyard-dev-*"))
    tab.see("The console's process does not answer", "#banner")
    tab.see("No current report", ".tiles")
