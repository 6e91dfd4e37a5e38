"""The fixtures for tests of the console in Chromium."""

from __future__ import annotations

import pytest

from tests.chaos.report.browser import chromium
from tests.consensus.console.programs import GroupTab
from tests.interop import require_program

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    directory = tmp_path_factory.mktemp("browser")
    with chromium(require_program("chromium"), directory) as page:
        yield GroupTab(page, directory)


@pytest.fixture
def tab(browser):
    """A tab that must neither raise exceptions nor load anything from another host."""
    browser.page.events.clear()
    browser.resize(1240, 900)
    yield browser
    browser.leave()
    assert browser.errors() == [], browser.errors()
    requests = [url for url in browser.page.requests() if url.startswith("http")]
    assert [url for url in requests if "://127.0.0.1:" not in url] == []
