"""Parses YAML without interpreting its values.

YAML reads ``no`` as a boolean, ``010`` as 8 and ``12:30`` as 750. Here each value keeps its text,
so that ``name: no`` is a member named "no". Byte-order marks, UTF-16 and tabs are accepted, because
editors produce them.

``BYTES_MAX``, ``ENTRIES_MAX`` and ``DEPTH_MAX`` are checked during the parse, and aliases are not
copied, so that no file takes much memory.
"""

from __future__ import annotations

import codecs
import re
from pathlib import Path
from typing import Any, Final

import yaml
from yaml import AliasEvent, MappingNode, Node, ScalarNode, SequenceNode, StreamEndEvent
from yaml.composer import Composer
from yaml.parser import Parser
from yaml.reader import Reader
from yaml.resolver import BaseResolver
from yaml.scanner import Scanner

from consensus.errors import ConfigError

BYTES_MAX: Final = 256 * 1024
ENTRIES_MAX: Final = 5_000
"""Names and values in a file, including those from merge keys (``<<``)."""
DEPTH_MAX: Final = 8
TOO_DEEP: Final = f"values may be nested {DEPTH_MAX} levels deep"

MARKS: Final = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
    (codecs.BOM_UTF8, "utf-8-sig"),
)
NOT_TEXT: Final = "\N{REPLACEMENT CHARACTER}"
"""Replaces invalid UTF-8, which is an error only outside of comments."""
INDENTATION: Final = re.compile(r"^ +(?=[^\s#])", re.MULTILINE)
TABBED: Final = re.compile(r"^[ \t]*\t[ \t]*", re.MULTILINE)
PADDING: Final = "\0\x1a"
"""Characters that old editors and interrupted copies append."""
NULLS: Final = frozenset({"", "~", "null", "Null", "NULL"})
MERGE: Final = "<<"
ADVICE: Final = (
    "begin the names of one section in the same column, and put a value that has a colon and a "
    "space in quotes"
)
STANDARD_TAGS: Final = "tag:yaml.org,2002:"


def line_of(node: Node | yaml.Event) -> int:
    """Return the line of a node, counted from 1."""
    return node.start_mark.line + 1 if node.start_mark else 1


def is_null(node: Node) -> bool:
    """Whether YAML reads a value as null."""
    return isinstance(node, ScalarNode) and node.style is None and node.value in NULLS


class FileFault(Exception):
    """An error in a line of the file."""

    def __init__(self, text: str, line: int) -> None:
        super().__init__(text)
        self.line = line


def read_file(path: Path) -> tuple[dict[str, Node], list[str]]:
    """Return the settings in a file by name, and warnings about duplicate ones.

    The value of a ``MappingNode`` is a dictionary as well.
    """
    try:
        with path.open("rb") as file:
            data = file.read(BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError(f"--config-file: cannot read {path}: {error.strerror}") from None
    if len(data) > BYTES_MAX:
        raise ConfigError(
            f"--config-file: {path} is too large: a configuration file may have {BYTES_MAX} bytes"
        )
    text = decode(data)
    try:
        loader = _Loader(text)
        return loader.document(), [f"{path}, {warning}" for warning in loader.warnings]
    except FileFault as fault:
        raise ConfigError(f"--config-file: {path}, line {fault.line}: {fault}") from None
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        where = f", line {mark.line + 1}" if mark else ""
        problem = " ".join(part for part in (error.context, error.problem) if part)
        raise ConfigError(
            f"--config-file: {path}{where} is not valid YAML: {problem}; {ADVICE}"
        ) from None
    except yaml.reader.ReaderError as error:
        line = text.count("\n", 0, error.position) + 1
        raise ConfigError(
            f"--config-file: {path}, line {line} is not valid YAML: it has the control character "
            f"U+{int(error.character):04X}"
        ) from None


def decode(data: bytes) -> str:
    """Decode a file as UTF-8, or in the encoding that its first bytes indicate."""
    encoding = next((name for mark, name in MARKS if data.startswith(mark)), "utf-8")
    if encoding == "utf-8" and len(data) > 1 and 0 in data[:2]:
        encoding = "utf-16-be" if data[0] == 0 else "utf-16-le"
    text = data.decode(encoding, "replace").rstrip(PADDING)
    # Text copied from a web page may have no-break spaces.
    text = text.replace("\N{NO-BREAK SPACE}", " ")
    if "\t" not in text:
        return text
    # A tab before a name is replaced by the file's indentation.
    level = " " * min(map(len, INDENTATION.findall(text)), default=2)
    return TABBED.sub(lambda found: found[0].replace("\t", level), text)


class _Loader(Reader, Scanner, Parser, Composer, BaseResolver):
    """Composes nodes as PyYAML does, but accepts tabs as spaces, and checks the limits."""

    def __init__(self, text: str) -> None:
        Reader.__init__(self, text)
        Scanner.__init__(self)
        Parser.__init__(self)
        Composer.__init__(self)
        BaseResolver.__init__(self)
        self.warnings: list[str] = []
        self._entries = 0
        self._depth = -1

    def scan_to_next_token(self) -> None:
        """Skip spaces, tabs, comments and line breaks; check the depth, far ahead of the events."""
        if self.flow_level > DEPTH_MAX:
            raise FileFault(TOO_DEEP, self.line + 1)
        while True:
            while self.peek() in " \t\ufeff":
                self.forward()
            if self.peek() == "#":
                while self.peek() not in "\0\r\n\x85\u2028\u2029":
                    self.forward()
            if not self.scan_line_break():  # type: ignore[no-untyped-call]
                return
            if not self.flow_level:
                self.allow_simple_key = True

    def document(self) -> dict[str, Node]:
        """Return the settings in the only document of the file."""
        self.get_event()  # type: ignore[no-untyped-call]
        found: Node | None = None
        while not self.check_event(StreamEndEvent):
            if found is not None:
                event = self.peek_event()  # type: ignore[no-untyped-call]
                raise FileFault("a second document begins; a file has one", line_of(event))
            found = self.compose_document()
        if found is None or is_null(found):
            return {}
        if not isinstance(found, MappingNode):
            raise FileFault("the file must hold `name: value` lines", line_of(found))
        settings: dict[str, Node] = found.value
        return settings

    def compose_node(self, parent: Node | None, index: Any) -> Node:
        """Compose a node with any depth, tag and alias that is allowed."""
        event = self.peek_event()  # type: ignore[no-untyped-call]
        line = line_of(event)
        self._count(1, line)
        if isinstance(event, AliasEvent):
            node = self.anchors.get(event.anchor)
            if node is None or node.end_mark is None:  # incomplete: it contains this alias
                raise FileFault(f"*{event.anchor} refers to no anchor before it", line)
        else:
            self.anchors.pop(event.anchor, None)
            if event.tag not in (None, "!") and not event.tag.startswith(STANDARD_TAGS):
                raise FileFault(f"the tag {event.tag} has no meaning here", line)
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise FileFault(TOO_DEEP, line)
        node = super().compose_node(parent, index)
        self._depth -= 1
        if isinstance(node, ScalarNode) and NOT_TEXT in node.value:
            raise FileFault("a value is not UTF-8: save the file as UTF-8", line)
        return node

    def compose_mapping_node(self, anchor: Any) -> MappingNode:
        """Compose a mapping; names are in lower case, because Go ignores their case."""
        node = super().compose_mapping_node(anchor)
        entries: dict[str, Node] = {}
        lines: dict[str, int] = {}
        merged: list[Node] = []
        for key, value in node.value:
            if not isinstance(key, ScalarNode):
                raise FileFault("a setting's name must be text", line_of(key))
            name, line = key.value.strip().lower(), line_of(key)
            if name == MERGE and key.style is None:
                merged += value.value if isinstance(value, SequenceNode) else [value]
                continue
            if name in entries:
                self.warnings.append(
                    f"line {line}: {name} is set again; line {lines[name]} has no effect"
                )
            entries[name], lines[name] = value, line
        for section in merged:  # own entries have precedence, then those of the first section
            if not isinstance(section, MappingNode):
                raise FileFault("<< takes a section, or a list of them", line_of(section))
            self._count(len(section.value), line_of(node))
            entries = section.value | entries
        node.value = entries
        return node

    def _count(self, more: int, line: int) -> None:
        self._entries += more
        if self._entries > ENTRIES_MAX:
            raise FileFault(f"a file may have {ENTRIES_MAX} names and values", line)
