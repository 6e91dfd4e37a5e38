"""Records given results of calls as a history."""

from random import Random

from chaos.api import Call, NotApplied, Process, WorkloadOptions, read_history
from chaos.history.format import MemberState
from chaos.history.recorder import Recorder
from chaos.workloads.base import Setting
from chaos.workloads.recording import record_call
from consensus import CommandFailed, OutcomeUnknown, Refused
from tests.chaos.oracle.programs import COUNTING
from tests.chaos.oracle.workloads import Counting

ADD = Call("add", {"amount": 2})


def setting_of(recorder, header):
    addresses = {"n1": "unused"}
    return Setting(addresses, addresses, recorder, Random(1), WorkloadOptions(), header)


async def record(path, *calls, **header):
    """Record pairs of a call and its result or error, and read the history again."""
    header = {"workload": COUNTING, "floor": {"ok_per_s": 0, "writes": 0, "reads": 0}} | header
    with Recorder(path, header) as recorder:
        process = Process(Counting(setting_of(recorder, header)), 0, Random(1), "n1", 1.0)
        for call, result in calls:

            async def send(result=result):
                if isinstance(result, NotApplied | OutcomeUnknown | Refused | CommandFailed):
                    raise result
                return result

            await record_call(process, call, send)
        for member in ("n1", "n2"):
            recorder.state(MemberState(member, 1, "hash"))
        recorder.close({})
    return read_history(path)
