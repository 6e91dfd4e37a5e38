"""Finds the code that can change without changing a program's label.

The default label and ``source_label`` are hashes of source files. If commands depend on a file that
is not hashed, two releases that behave differently can have the same label. They would then apply
commands side by side, and the members' states could diverge.
"""

from __future__ import annotations

import sys
from collections.abc import Container, Iterator
from types import ModuleType
from typing import Final

from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.modules import has_stable_commands
from consensus.machines.labels import default_label_of, label_of, lacks_source
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.machines.source.sources import (
    ignored_files,
    missing_sources,
    source_files,
    source_path,
)
from consensus.machines.source.whole_code import used_modules, whole_code_of
from consensus.services.descriptions.findings import Change, Findings, first_few
from consensus.services.descriptions.severities import FindingKind

_WRITE_THE_LABEL: Final = (
    "Compute the label from the sources at build time, and pass that string as label="
)


def check_default_label(router: Router, findings: Findings) -> None:
    """Reject a new group whose machines have neither a source nor ``label=``.

    An existing or restored group keeps the empty label instead, so that its data stay reachable.
    """
    if modules := lacks_source(router.adapters.values()):
        names = ", ".join(first_few(modules))
        change = Change(
            f"the label is a hash of the source, which is missing for {names}",
            "Define the class in a .py file, or pass a build ID as the class argument label",
        )
        findings.add(change, kind=FindingKind.UNHASHED_MACHINES)


def label_gaps(router: Router, *, may_import: bool) -> Iterator[tuple[Change, FindingKind]]:
    """Yield a finding for the code that the label misses; nothing for a hand-written label.

    ``may_import`` allows importing the modules that commands import inside their bodies.
    """
    label = label_of(router.adapters.values())
    hashed = {file.real_path for file in source_files(label)}
    if not hashed:
        return
    adapters = router.with_methods.values()
    missing = missing_sources(label)
    if missing:
        names = ", ".join(first_few([file.name for file in missing]))
        text = f"source_label finds no source for {names}, so changes there keep the label"
        classes = [base for adapter in adapters for base in own_bases(type(adapter.machine))]
        homes = {source_path(sys.modules.get(kind.__module__)) for kind in classes}
        kind = FindingKind.OUTSIDE_LABEL if homes & hashed else FindingKind.UNHASHED_MACHINES
        yield Change(text, _WRITE_THE_LABEL), kind
    reported = {file.real_path for file in missing}
    outside = {
        module.__name__
        for adapter in adapters
        for module in _command_modules(adapter, hashed, may_import)
        if (path := source_path(module)) and path not in hashed and path not in reported
    }
    if outside:
        text = f"commands use {', '.join(sorted(outside))}, whose changes do not change the label"
        remedy = "Add each of these modules to source_label"
        if default_label_of(router.adapters.values()):
            remedy = "Install their source, and import them at the top of the module"
        yield Change(text, remedy), FindingKind.OUTSIDE_LABEL
    if ignored := ignored_files(label):
        text = f"changes of {', '.join(ignored)} do not change the label"
        yield (
            Change(text, "Write the suffixes .py and .sql in lower case"),
            FindingKind.OUTSIDE_LABEL,
        )


def _command_modules(
    adapter: MethodAdapter, hashed: Container[object], may_import: bool
) -> Iterator[ModuleType]:
    """Yield the modules that a machine's commands use.

    Modules whose files are in ``hashed``, the files that the label covers, may be omitted. With
    ``may_import``, the search also imports the modules named by ``import`` statements inside
    functions. That runs their code, so it is allowed in tools, but not in a member.
    """
    table = adapter.table
    # The cached search finds more modules, and usually saves a member the second one.
    if may_import or any(source_path(it) not in hashed for it in whole_code_of(table).modules):
        yield from used_modules(table, may_import=may_import)
    # That search reads the source, so it misses compiled commands.
    homes = {base.__module__ for base in own_bases(table.machine)}
    defining = {method.function.__module__ for method in table if method.mark.kind == "command"}
    for name in homes & defining:
        if name in sys.modules and not has_stable_commands(name):
            yield sys.modules[name]
