from store import Store

from consensus.testing import StateMachineContract


class TestStore(StateMachineContract):
    def make_machine(self, directory):
        return Store()

    def commands(self):
        return [b"set a 1", b"set b 2", b"nonsense", b"set a 3", b"del b", b"set a 4"]

    def queries(self):
        return [b"a", b"b"]
