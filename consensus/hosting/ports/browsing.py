"""The route ``/browse`` of the client port: one page of this member's state, for the console."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from consensus.client.wire import ANSWERED, BadRequest
from consensus.errors import Unsupported
from consensus.hosting.ports.routing import Request
from consensus.hosting.runner import Runner
from consensus.machines.adapter import adapter_of
from consensus.machines.machine_set import MachineSet
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.state.attributes import attributes_in_class, attributes_of
from consensus.machines.state.pages import page_of
from consensus.runtime.concurrency.threads import in_thread

LOOP_WORK_S: Final = 0.03
THREAD_WORK_S: Final = 2.0


class StateBrowser:
    """Reads the state of the member of ``runner``. It needs no majority."""

    def __init__(self, runner: Runner) -> None:
        self._runner = runner
        self._reading_disk = asyncio.Lock()

    async def browse(self, request: Request) -> dict[str, Any]:
        """Return a page of the state for the console. Its fields can change in any release.

        See ``page_of``. The first step of the page's path is a machine's name.
        """
        path, start = request.get("path", []), request.get("start")
        if not isinstance(path, list) or not all(type(each) is str for each in path):
            raise BadRequest("'path' must be a list of texts")
        field, value = request.get("field") or "", request.get("value") or ""
        if type(field) is not str or type(value) is not str:
            raise BadRequest("'field' and 'value' must be texts")
        where = (field, value) if field else None
        options = {"start": start, "reverse": bool(request.get("reverse")), "where": where}
        node = self._runner.node
        node.check_inspectable()
        if isinstance(node.machine, MachineSet):
            machines = node.machine.machines
        else:
            machines = {type(node.machine).__name__: node.machine}
        if not path:
            rows = [
                {"key": name, "step": name, "value": type(each).__name__, "fields": None}
                for name, each in machines.items()
            ]
            return {"outcome": ANSWERED, "labels": [], "summary": "", "rows": rows, "next": None}
        name, *steps = path
        if name not in machines:
            raise BadRequest(f"name one of the machines {', '.join(machines)}")
        page = await self._read(machines[name], steps, options)
        return {"outcome": ANSWERED, **page, "labels": [name, *page["labels"]]}

    async def _read(self, machine: Any, steps: list[str], options: dict[str, Any]) -> Any:
        adapter, tables = adapter_of(machine), getattr(machine, "_raftyard_tables", None)
        if not isinstance(adapter, MethodAdapter) or (adapter.is_durable and tables is None):
            raise Unsupported(f"only {type(machine).__name__} knows its state: call its queries")

        def page(root: Any, work_s: float) -> dict[str, Any]:
            return page_of(root, steps, adapter.table.codec, work_s=work_s, **options)

        if tables is not None:
            async with self._reading_disk:
                return await in_thread(
                    adapter.queries.run, lambda: page(tables(), work_s=THREAD_WORK_S)
                )
        # Commands run on the event loop too, so the state does not change during this call.
        state = {name: getattr(machine, name) for name in attributes_in_class(type(machine))}
        return adapter.queries.run(lambda: page(state | attributes_of(machine), work_s=LOOP_WORK_S))
