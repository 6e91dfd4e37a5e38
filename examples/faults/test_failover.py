from consensus import MethodMachine, command, proxy, query


class Counter(MethodMachine):
    def __init__(self) -> None:
        self.total = 0

    @command
    def add(self, amount: int) -> None:
        self.total += amount

    @query
    def get(self) -> int:
        return self.total


def test_failover(chaos_cluster):
    cluster = chaos_cluster(Counter)  # three processes
    old = cluster.leader()
    proxy(cluster.client(old), Counter).add(1)

    cluster.isolate(old)
    new = cluster.leader(other_than=old)
    proxy(cluster.client(new), Counter).add(2)

    cluster.heal()
    assert proxy(cluster.client(old), Counter).get() == 3
