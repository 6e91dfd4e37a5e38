"""Prints what the machine of ``test_activation`` does: ``PATH ACTIVE_RELEASE``."""

import json
import sys

from consensus.machines.source.command_code import command_code_of
from consensus.machines.source.fingerprints import fingerprint
from consensus.types import Entry

sys.path.append(sys.argv[1])
from vault import Vault

vault = Vault()
vault._raftyard_adapter.time.release = (0, int(sys.argv[2]))
seen = {}
names = "note", "deny", "deny_in_rules", "open_missing", "wait_for_socket", "find", "find_special"
for index, name in enumerate(names, 1):
    try:
        seen[name] = str(vault.apply(Entry(index, 1, 0, Vault.encode(name))))
    except OSError:  # a member would start a vote
        seen[name] = "vote"
seen["state"] = [b"".join(vault.snapshot().chunks()).hex(), vault.state_hash().hex()]
seen["code"] = [
    command_code_of(Vault._raftyard_methods).hashes,
    fingerprint(Vault, "deny_in_rules"),
]
print(json.dumps(seen))
