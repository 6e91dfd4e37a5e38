"""The site builds without a warning, has the complete reference, and works in a browser."""

from __future__ import annotations

import functools
import html
import http.server
import importlib
import inspect
import json
import re
import subprocess
import sys
import threading
from importlib.util import find_spec

import pytest

from consensus import Replica
from consensus.engines.native.options import DEFAULTS
from docs.tools.public import INTERNAL, MODULES, NODE_HOOKS, PACKAGES, main_paths
from tests.chaos.report.browser import chromium
from tests.docs.manual import ROOT
from tests.interop import require_program, unavailable
from tests.upgrade.surface import public_names

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.xdist_group("site")]


def build(*arguments):
    if not find_spec("mkdocs"):
        unavailable("MkDocs is not installed: pip install '.[docs]'")
    command = [sys.executable, "-m", "mkdocs", "build", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("site")
    built = build("--site-dir", directory)
    assert built.returncode == 0, built.stderr
    return directory


@pytest.fixture(scope="module")
def reference(site):
    return "".join(page.read_text() for page in site.glob("reference/*/index.html"))


def text_of(markup):
    return html.unescape(re.sub(r"<[^>]*>", "", markup))


def test_a_broken_link_fails_the_build(tmp_path):
    (tmp_path / "pages").mkdir()
    (tmp_path / "pages/index.md").write_text("[a](missing.md) [b](#nowhere)")
    (tmp_path / "mkdocs.yml").write_text(
        f"INHERIT: {ROOT / 'mkdocs.yml'}\ndocs_dir: pages\nhooks: []\nplugins: []\nnav: [index.md]"
    )
    built = build("--config-file", tmp_path / "mkdocs.yml")
    assert built.returncode != 0
    assert re.search(r"WARNING.*missing\.md", built.stderr)
    assert re.search(r"WARNING.*#nowhere", built.stderr)


def test_every_public_name_and_member_has_an_entry(reference):
    anchors = set(re.findall(r'<h\d id="([\w.]+)"', reference))
    aliases = set(re.findall(r"<td><code>([\w.]+)</code></td>", reference))
    missing = []
    for module in map(importlib.import_module, MODULES):
        for path, _ in public_names(module):
            name, _, member = path.partition(".")
            member = member.removesuffix("_v0")  # PySyncObj's second name of a replicated method
            item = getattr(module, name)
            if member:
                owners = [main_paths()[each] for each in item.__mro__ if each in main_paths()]
                found = any(f"{owner}.{member}" in anchors for owner in owners)
                found = found or any(member in INTERNAL.get(each, ()) for each in item.__mro__)
            elif inspect.ismodule(item):
                found = item.__name__ in MODULES
            elif f"{module.__name__}.{name}" in sys.modules:
                found = f"{item.__module__}.{name}" in anchors
            else:
                found = f"{module.__name__}.{name}" in anchors | aliases
            if not found:
                missing.append(f"{module.__name__}.{path}")
    assert missing == []
    assert "consensus.Node.propose" in anchors
    assert "consensus.Node.committed" not in anchors
    assert "doc-module" not in reference


def test_node_begins_with_what_users_call(site):
    def members(page):
        text = (site / "reference" / page / "index.html").read_text()
        return re.findall(r'<h\d id="consensus\.Node\.(\w+)"', text)

    assert members("nodes")[:2] == ["propose", "query"]
    assert members("node-hooks") == NODE_HOOKS
    assert not set(members("nodes")) & set(NODE_HOOKS)


def undescribed(reference):
    """Return the entries that have no text, and that the text of their class does not name."""
    texts = {}
    for entry in re.split(r'<div class="doc doc-object ', reference)[1:]:
        text = entry.partition('<div class="doc doc-contents')[2].partition("</article>")[0]
        path = re.search(r'<h\d id="([\w.]+)"', entry)[1]
        texts[path] = re.sub(r'<p class="doc doc-class-bases">.*?</p>', "", text, flags=re.DOTALL)
    assert len(texts) > 1000

    def is_described(path):
        owner, _, name = path.rpartition(".")
        # The items of Attributes are links, and one item of Args can have several names.
        named = rf"<code>(<a [^>]*>)?(\w+, )*{name}(, \w+)*(</a>)?</code>"
        return "<p>" in texts[path] or re.search(named, texts.get(owner, ""))

    return [path for path in texts if not is_described(path)]


def test_every_entry_has_a_description(reference):
    assert undescribed(reference) == []


def test_every_option_of_replica_has_its_default(site):
    text = " ".join(text_of((site / "reference/options/index.html").read_text()).split())
    defaults = {name: each.default for name, each in inspect.signature(Replica).parameters.items()}
    del defaults["name"], defaults["engine_options"]
    for name, default in (DEFAULTS | defaults).items():
        assert f" {name}¶ Default: {default!r}." in text


def test_signatures_show_values_and_blocking_methods(site):
    text = "".join(text_of((site / "reference/replica/index.html").read_text()).split())
    assert "timeout_s:float=30.0" in text
    assert "backup(path:Path|str|BinaryIO," in text


def test_no_signature_shows_a_constant_or_a_wrapper(reference):
    blocks = re.findall(r'<div class="doc-signature highlight">(.*?)</div>', reference, re.DOTALL)
    calls = [text for text in map(text_of, blocks) if re.match(r"\s*[\w.]+\(", text)]
    assert len(calls) > 100
    assert [text for text in calls if re.search(r"= [A-Z_]{2,}\b(?!\.)", text)] == []
    assert "_blocking" not in text_of(reference)


def test_sections_of_docstrings_are_lists(reference):
    assert re.findall(r"<p>(?:Args|Raises|Returns|Yields):.*\n.*", reference) == []


def test_the_manual_imports_only_public_modules():
    manual = "".join(path.read_text() for path in ROOT.glob("docs/*/*.md"))
    imported = set(re.findall(r"^from ([\w.]+) import ", manual, re.MULTILINE))
    own = {name for name in imported if name.partition(".")[0] in PACKAGES}
    assert "consensus" in own
    assert own <= set(MODULES)
    overview = (ROOT / "docs/library/REFERENCE.md").read_text()
    assert [name for name in MODULES if f"`{name}`" not in overview] == []


@pytest.fixture
def url(site):
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=site)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()
        thread.join()


SEARCHES = {
    "backup": "BACKUP/",
    "timer": "TIME/",
    "election_timeout_ms": "reference/options/",
    "high availability": "CONCEPTS/",
    "rolling upgrade": "UPGRADING/",
    "quorum": "CONCEPTS/",
    "rollback": "DEPLOYMENTS/",
    "deduplication": "CALLS/",
    "pagination": "TABLES/",
    "bootstrap": "MEMBERS/",
}
FIRST_RESULT = "document.querySelector('.md-search-result__link')?.href"


@pytest.mark.parametrize("width", [1280, 375])
def test_pages_fit_and_searches_find_them(url, width, tmp_path):
    with chromium(require_program("chromium"), tmp_path) as page:
        metrics = {"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": False}
        page.call("Emulation.setDeviceMetricsOverride", **metrics)
        for path in "reference/replica/", "library/TUTORIAL/", "":
            page.call("Page.navigate", url=url + path)
            page.wait_for(f"location.href == '{url}{path}' && document.readyState == 'complete'")
            assert page.evaluate("document.documentElement.scrollWidth") <= width
        assert "class Counter" in page.evaluate("document.querySelector('pre').innerText")
        loaded = page.evaluate("[...document.images].map((i) => i.naturalWidth > 0)")
        assert loaded == [True] * 5  # the logo in the header and in the menu, and three pictures
        page.click(".md-search__input" if width > 1000 else ".md-header__button[for=__search]")
        page.wait_for("document.querySelector('.md-search-result__meta').innerText.match(/Type/)")
        for words, path in SEARCHES.items():
            page.evaluate("document.querySelector('.md-search__input').select()")
            page.call("Input.insertText", text=words)
            page.call("Input.dispatchKeyEvent", type="keyUp")
            page.wait_for(f"{FIRST_RESULT}?.includes({json.dumps(path)})")
        assert page.problems() == []
        assert [each for each in page.requests() if not each.startswith((url, "data:"))] == []
