"""Handles logged calls that match no command of the class, for example after a rename.

- If the call was validated before it was logged (``Call.checked``), other members may have applied
  it. This member must halt, because its state would differ without the call.
- An unchecked call comes from an old Raftyard release, which rejected invalid calls only when it
  applied them. It is rejected again, unless the data directory records that the class once had this
  command with these arguments. Then the member must halt too.
"""

from __future__ import annotations

from consensus.machines.commands.versions import PREFIX, missing_version
from consensus.machines.outcomes.results import refusal_result
from consensus.machines.signatures.encoding import Call
from consensus.machines.signatures.signatures import MethodTable
from consensus.runtime.logs import get_logger
from consensus.statemachine import NodeContext

log = get_logger("consensus.machines.unknown_calls")


class UnknownCall(Exception):
    """This release of the machine cannot apply a logged call. The member must halt."""

    is_loggable = True
    """Its message quotes no arguments."""


def refuse_logged_call(
    call: Call, reason: str, methods: MethodTable, context: NodeContext
) -> dict[str, str]:
    """Return the result of a logged call that matches no command.

    Args:
        call: the call.
        reason: why it matches none.
        methods: the methods of the machine's class.
        context: the calls that may be skipped, and the commands of earlier releases.

    Raises:
        UnknownCall: the members applied this call when it was logged.
    """
    if call.method in context.skipped_calls or call.method in methods.dropped:
        log.warning("skipped a logged call", call=call.method, reason=reason)
        return refusal_result(f"skipped: {reason}")
    if call.checked and call.method.startswith(PREFIX):
        version = call.method.removeprefix(PREFIX)
        raise UnknownCall(missing_version(methods.machine.__name__, version))
    if call.checked or _was_known(call, methods, context):
        if methods.get(call.method) is None:
            declaration = f'@command(renamed_from="{call.method}")'
        else:
            declaration = '@command(renamed_arguments={"former": "present"})'
        raise UnknownCall(
            f"the log holds a call of {call.method!r} that this program cannot apply: {reason}. "
            f"Upgrade an outdated program, or declare a rename: {declaration}. To discard such "
            f"calls, start every member with --skip-call {call.method} or "
            f'skip_calls=["{call.method}"]'
        )
    log.warning("refused a logged call that an older release did not check", reason=reason)
    return refusal_result(reason)


def _was_known(call: Call, methods: MethodTable, context: NodeContext) -> bool:
    """Return whether an earlier program accepted the call's names, but the running one does not.

    For example, the call is ``ship(order=7)``, and ``ship`` or its parameter ``order`` has since
    been renamed. ``methods`` are those of the running program, and ``context`` has the commands
    that the data directory records.
    """
    names = call.arguments.keys()
    recorded = context.recorded_commands.get(call.method)
    if recorded is None or not names <= set(recorded):
        return False
    method = methods.get(call.method)
    return method is None or not names <= set(method.all_arguments)
