"""Takes the screenshots of CONSOLE.md: ``.venv/bin/python -m docs.images.screenshots``.

With a directory as its argument it saves every page there, in both themes and at phone width.
"""

from __future__ import annotations

import json
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.chaos.report.browser import chromium
from tests.kvstore.console.members import Members
from tests.kvstore.console.tab import Tab

VARIANTS = {
    "light": ("light", 1180, 620),
    "dark": ("dark", 1180, 620),
    "phone": ("light", 375, 760),
}
DOCUMENTED = {"cluster-light", "history-dark", "locks-light"}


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


def main(everything_to: str = "") -> None:
    program = shutil.which("chromium") or sys.exit("chromium is not installed; run `make setup`")
    output = Path(everything_to or Path(__file__).parent)
    output.mkdir(parents=True, exist_ok=True)
    with (
        tempfile.TemporaryDirectory() as scratch,
        Members(Path(scratch), 3, tls=True) as cluster,
        chromium(program, Path(scratch)) as page,
    ):
        add_examples(cluster)
        tab = Tab(page, Path(scratch))
        tab.open(cluster.url)
        for name in visit_pages(tab):
            for variant, (theme, width, height) in VARIANTS.items():
                if everything_to or f"{name}-{variant}" in DOCUMENTED:
                    page.prefer(theme)
                    tab.resize(width, height)
                    page.evaluate("scrollTo(0, 0); document.activeElement.blur()")
                    tab.screenshot(output / f"console-{name}-{variant}.webp")


if __name__ == "__main__":
    main(*sys.argv[1:2])
