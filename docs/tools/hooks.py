"""Hooks of MkDocs: add the README, the logo, the reference, and the linked files outside ``docs``.

Pages link to ``../examples/bank.py`` so that they can be read in the repository. The site gets a
page for each such file, and the link is changed to lead there.
"""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
sys.path.insert(0, str(ROOT))

from docs.tools import reference, signatures  # noqa: E402, F401  (mkdocs.yml names signatures)

OUTSIDE = "repository"
"""The directory of the site that has the files outside ``docs``."""
LINK = re.compile(r"(?<=\]\()(?!\w+:)[^)#\s]+")
ALWAYS = ("CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "README.zh-CN.md", "examples/README.md")
LOGO = ROOT / "consensus/console/shared/icon.svg"
README_MARK = "<!-- The site puts the project's README here, up to its list of pages. -->"


def on_files(files: Files, config: MkDocsConfig) -> Files:
    home = files.src_uris["README.md"]
    home.content_string = home.content_string.replace(README_MARK, _introduction())
    waiting = [ROOT / name for name in ALWAYS]
    for file in files.documentation_pages():
        waiting += _targets(file.content_string, DOCS / file.src_uri)
    while waiting:
        path = waiting.pop()
        if path.exists() and not path.is_relative_to(DOCS) and _uri(path) not in files.src_uris:
            text = _markdown(path)
            files.append(File.generated(config, _uri(path), content=text))
            waiting += _targets(text, path)
    for uri, text in reference.pages().items():
        files.append(File.generated(config, uri, content=text))
    files.append(File.generated(config, "logo.svg", abs_src_path=str(LOGO)))
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    uri = Path(page.file.src_uri)
    source = DOCS / uri
    if {"decisions", "reference", "results"} & set(uri.parts) and uri.stem != "options":
        page.meta["search"] = {"boost": 0.4}  # a search shows the guides first
    if page.is_homepage:
        page.meta["hide"] = ["navigation"]  # it would list only this page
    if uri.parts[0] == OUTSIDE:
        source = ROOT / uri.relative_to(OUTSIDE)
        if not source.exists():  # the text of a program, or the list of a directory
            page.meta["search"] = {"exclude": True}
            if source.with_suffix("").is_file():
                return markdown

    def replace(link: re.Match[str]) -> str:
        target = _target(link[0], source)
        return os.path.relpath(_uri(target), uri.parent) if target.exists() else link[0]

    markdown = LINK.sub(replace, markdown)
    return reference.overview(markdown) if uri.name == "REFERENCE.md" else markdown


def _introduction() -> str:
    """Return the README without its list of pages, with links that start from ``docs``."""
    text, _ = (ROOT / "README.md").read_text().split("\n## Documentation\n")
    return LINK.sub(r"../\g<0>", text)


def _target(link: str, source: Path) -> Path:
    path = (source.parent / link).resolve()
    return path / "README.md" if (path / "README.md").exists() else path


def _targets(text: str, source: Path) -> list[Path]:
    return [_target(link, source) for link in LINK.findall(text)]


def _uri(path: Path) -> str:
    """Return the place in the site of a file or directory of the repository."""
    if path == ROOT / "README.md":
        return "README.md"
    if path.is_relative_to(DOCS):
        return str(path.relative_to(DOCS))
    return f"{OUTSIDE}/{path.relative_to(ROOT)}".removesuffix(".md") + ".md"


def _markdown(path: Path) -> str:
    if path.suffix == ".md":
        return path.read_text()
    title = f"# `{path.relative_to(ROOT)}`\n\n"
    if path.is_file():
        return f"{title}````{path.suffix[1:]}\n{path.read_text()}````\n"
    entries = sorted(each.name for each in path.iterdir() if each.name[0] not in "._")
    return title + "".join(f"- [`{name}`]({path.name}/{name})\n" for name in entries)
