"""A replicated counter on three real processes: `python examples/counter.py`."""

from pathlib import Path

from consensus import MethodMachine, command, proxy, query
from consensus.localgroup import LocalGroup


class Counter(MethodMachine):
    def __init__(self) -> None:
        self.value = 0

    @command
    def add(self, amount: int) -> int:
        self.value += amount
        return self.value

    @query
    def read(self) -> int:
        return self.value


def main() -> None:
    with LocalGroup("counter:Counter", Path(__file__).parent) as group:
        counter = proxy(group.client, Counter, timeout_s=20)
        for count in range(1, 11):
            print(f"add(1) -> {counter.add(1)}")
            if count == 5:
                leader = group.leader()
                print(f"killing the leader, {leader} ...")
                group.kill(leader)
        print(f"read() -> {counter.read()}: nothing was lost")


if __name__ == "__main__":
    main()
