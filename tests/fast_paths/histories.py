"""Runs a generated history, and yields everything that must not depend on the mode."""

from functools import partial
from random import Random
from uuid import UUID

from consensus.deployment.compatibility import CompatibilityCheck, StoredData
from consensus.machines.adapter import adapter_of
from consensus.machines.outcomes.results import EncodedResult, decode_result
from consensus.machines.router import SingleRouter
from consensus.machines.signatures.encoding import Call
from consensus.machines.state.attributes import attributes_of
from consensus.services.descriptions.programs import describe_program
from consensus.statemachine import BytesSnapshot, run_steps
from consensus.types import Entry, Position
from tests.fast_paths.observations import describe
from tests.fast_paths.programs import Program

STEPS = 12
CHUNK_BYTES = 300


class Member:
    """Uses a machine as a member does without checking mode, which avoids some fast paths."""

    def __init__(self, program, version):
        module = program.load(version)
        self.names, self.words = program.names, module.VOCABULARY
        self.machine = getattr(module, self.names["Machine"])()
        self.adapter = adapter_of(self.machine)
        self.router = SingleRouter(self.adapter)
        [self.adapter.description] = describe_program(self.router).values()
        self.adapter.indexes.attach(is_checked=False)
        self.adapter.versions.may_leave_loop = True

    def apply(self, command):
        [result] = run_steps(self.adapter.apply_steps([Entry(1, 1, 1, command)]))
        return self._described(result)

    def call(self, name, rng, **arguments):
        is_query = name == "find"
        as_text = is_query or rng.random() < 0.5
        call = Call(self.names.get(name, name), arguments, encode_result=as_text)
        request = call.encode(self.adapter.table.codec)
        if is_query:
            return self._described(self.adapter.queries.answer(request))
        return self.apply(self.adapter.prepare_command(request))

    def _described(self, result):
        if type(result) is EncodedResult:
            result = decode_result(result, self.adapter.table)
        return describe(result, {})

    def state(self):
        hashes = run_steps(self.adapter.state.hash_steps())
        return {
            "objects": describe(dict(sorted(attributes_of(self.machine).items())), {}),
            "hashes": {name: each.hex() for name, each in hashes.items()},
        }

    def snapshot(self):
        return self.router.snapshot({"$other": BytesSnapshot(b"")})

    def load(self, data):
        chunks = [data[at : at + CHUNK_BYTES] for at in range(0, len(data), CHUNK_BYTES)]
        findings = CompatibilityCheck(self.router, StoredData(snapshot=chunks), None).run()
        assert not findings.errors(), findings.errors()
        for state in findings.states.values():
            self.adapter.checked_state = 0, partial(self.adapter.state.prepare_load, state)
        run_steps(self.router.prepare_restore(chunks, Position()))()


def store(member, rng, count):
    pairs = [(member.words.new_key(rng), member.words.new_row(rng)) for _ in range(count)]
    return member.call("store", rng, pairs=pairs)


def calls(member, rng):
    for _ in range(STEPS):
        name, seed = rng.choice(["store", "change", "change", "find", "find"]), rng.randrange(10**6)
        yield name, store(member, rng, 3) if name == "store" else member.call(name, rng, seed=seed)
    yield "state", (before := member.state())
    yield "undo", member.call("fail", rng, seed=rng.randrange(10**6))
    assert member.state() == before, "the undo has altered the state"


def history(seed):
    """Yield the name and the outcome of each step."""
    rng = Random(seed)
    program = Program(rng)
    member = Member(program, 1)
    yield "import", store(member, rng, rng.choice([3, 30, 60]))
    for value in seed, "é", UUID(int=seed):
        yield "timer", member.call("set_timer", Random(seed), value=value)
    snapshots = []
    for _ in range(2):
        yield from calls(member, rng)
        snapshot = member.snapshot()
        yield "change during a snapshot", member.call("change", rng, seed=seed)
        snapshots.append(b"".join(snapshot.chunks()))
        member.load(snapshots[-1])
        yield "restore", member.state()
    member = Member(program, 2)
    for data in snapshots:  # its own snapshot, and that of the handover
        member.load(data)
        yield "new program", member.state()
    versions = member.adapter.versions
    versions.active = 1
    yield "migration", [member.apply(versions.pending_command(is_new=False)), member.state()]
    yield from calls(member, rng)
