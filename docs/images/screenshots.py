"""Takes the screenshots of both consoles and of a report of chaos: ``make pictures``.

With a directory as its argument it saves every page there, in both themes and at phone width.
The pictures of a group use the font Inter if it is installed (Debian: ``fonts-inter``).
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from tests.chaos.report.browser import Page, chromium
from tests.consensus.console.programs import TIMEOUT_S, GroupTab, raftyard
from tests.kvstore.console.members import Members
from tests.kvstore.console.tab import Tab
from tests.waiting import wait_until_sync

VARIANTS = {"light": ("light", 1180), "dark": ("dark", 1180), "phone": ("light", 375)}
PHONE_HEIGHT = 760
HEIGHTS = {"group-failover": 422}
"""Pictures that show only the top of their page."""
DOCUMENTED = {
    *("console-cluster-light", "console-history-dark", "console-locks-light"),
    *("group-failover-light", "group-overview-light", "group-state-dark"),
}
BEFORE_KILL_S, AFTER_KILL_S = 22, 12
"""The charts fill in this time."""


def add_examples(cluster: Members) -> None:
    settings = {"replicas": 3, "timeout": "5s", "regions": ["eu-west", "us-east"], "debug": False}
    cluster.put_all({f"/jobs/{number:05}": "queued" for number in range(1200)})
    cluster.put_all({f"/config/{name}": "{}" for name in ("billing", "search", "flags/beta")})
    for change in ({}, {"timeout": "2s"}, {"replicas": 5, "timeout": "2s"}):
        cluster.put("/config/checkout", json.dumps(settings | change))
    for number in range(3):
        lease = cluster.grant(600 * (number + 1))
        cluster.put(f"/services/checkout/{number}", f"10.0.2.{number + 10}:8080", lease)
        cluster.put(f"/locks/migration/{lease:x}", lease=lease)
    cluster.put(f"/elections/scheduler/{lease:x}", "worker-2", lease)
    cluster.add_user("checkout", {"/config/": "READ", "/services/checkout/": "READWRITE"})
    cluster.enable_auth()


def visit_pages(tab: Tab) -> Iterator[str]:
    """Show one page after the other, and yield its name."""
    yield "sign-in"
    tab.sign_in("root")
    tab.see("3 of 3 members")
    tab.see("writes", ".tiles")
    yield "cluster"
    tab.go("keys?prefix=/config/")
    tab.see("billing", ".entries")
    yield "folder"
    tab.go("keys?key=/config/checkout")
    tab.see("billing")
    tab.see("replicas")
    yield "keys"
    tab.click("History")
    tab.see("version 1")
    yield "history"
    tab.click("New key")
    yield "new-key"
    tab.confirm("Cancel")
    tab.go("watch?prefix=/config/")
    tab.type("From revision", "1")
    tab.click("Start")
    tab.see("6 events")
    yield "watch"
    for name in ("leases", "locks", "access"):
        tab.go(name)
        tab.see(name.title(), "h1")
        tab.wait("document.querySelector('td')")
        yield name


def visit_group_pages(tab: Tab, leader: str) -> Iterator[str]:
    """Kill the leader of a group under load, and then show one page after the other."""
    tab.see("Healthy", ".tiles")
    time.sleep(BEFORE_KILL_S)
    tab.click(f"Kill {leader}")
    tab.see("was elected", ".changes")
    time.sleep(AFTER_KILL_S)
    yield "failover"
    yield "overview"
    tab.go("state?path=Market&path=orders")
    tab.see("customer", "th")
    yield "state"
    tab.go("log")
    tab.see("reserve", "td")
    yield "log"
    tab.go("timers")
    tab.see("expire", "td")
    yield "timers"
    tab.go("calls?method=order")
    tab.type("number", "7")
    tab.click("Run query")
    tab.see("answered")
    yield "calls"


def save_pictures(tab: Tab, names: Iterable[str], height: int, everything_to: str) -> None:
    output = Path(everything_to or Path(__file__).parent)
    output.mkdir(parents=True, exist_ok=True)
    for name in names:
        for variant, (theme, width) in VARIANTS.items():
            if everything_to or f"{name}-{variant}" in DOCUMENTED:
                tab.page.prefer(theme)
                tab.resize(width, PHONE_HEIGHT if variant == "phone" else HEIGHTS.get(name, height))
                tab.page.evaluate("scrollTo(0, 0); document.activeElement.blur()")
                tab.screenshot(output / f"{name}-{variant}.webp")


def picture_kvstore(page: Page, scratch: Path, everything_to: str) -> None:
    with Members(scratch, 3, tls=True) as cluster:
        add_examples(cluster)
        tab = Tab(page, scratch)
        tab.open(cluster.url)
        save_pictures(tab, (f"console-{name}" for name in visit_pages(tab)), 620, everything_to)


def picture_group(page: Page, scratch: Path, everything_to: str) -> None:
    demo = ("dev", "examples.market:Market", "--", sys.executable, "-m", "examples.market")
    with raftyard(scratch, *demo, directory=Path(__file__).parents[2]) as console:
        tab = GroupTab(page, scratch, scale=2)
        wait_until_sync(lambda: console.call("report")["report"]["consumers"], TIMEOUT_S)
        tab.open(console.url)
        names = visit_group_pages(tab, console.call("report")["report"]["leader"])
        save_pictures(tab, (f"group-{name}" for name in names), 850, everything_to)


def picture_report(page: Page, scratch: Path, everything_to: str) -> None:
    """Save the report of a faulty machine, up to the end of its timeline."""
    example = "examples.faults.inventory"
    (scratch / "examples").symlink_to(Path(__file__).parents[2] / "examples")
    command = [str(Path(sys.executable).with_name("chaos")), "run", "--out", "runs"]
    command += ["--machine", f"{example}:ForgetfulInventory", "--workload", f"{example}:Customers"]
    command += ["--faults", "kill", "--seconds", "4", "--seed", "3"]
    if subprocess.run(command, cwd=scratch, check=False).returncode != 1:
        sys.exit("chaos has not found the defect of the example")
    tab = Tab(page, scratch)
    page.prefer("light")
    width = VARIANTS["light"][1]
    tab.resize(width, PHONE_HEIGHT)
    report = scratch / "runs/kill/report.html"
    report.write_text(report.read_text().replace(f"cd {scratch} &amp;&amp; ", ""))
    page.open(report)
    tab.resize(width, page.evaluate("document.querySelector('#terms').offsetTop"))
    tab.screenshot(Path(everything_to or Path(__file__).parent, "chaos-report-light.webp"))


def main(everything_to: str = "") -> None:
    program = shutil.which("chromium") or sys.exit("chromium is not installed; run `make setup`")
    with tempfile.TemporaryDirectory() as scratch, chromium(program, Path(scratch)) as page:
        picture_kvstore(page, Path(scratch), everything_to)
        picture_group(page, Path(scratch), everything_to)
        picture_report(page, Path(scratch), everything_to)


if __name__ == "__main__":
    main(*sys.argv[1:2])
