"""The calls and the models for the oracle's machines."""

from collections import Counter, OrderedDict, defaultdict, deque
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from ipaddress import ip_address, ip_network
from pathlib import Path
from unittest.mock import ANY
from uuid import UUID

from chaos.api import Call, ModelWorkload, ProgramWorkload, WorkloadOptions
from consensus import Refused
from examples.market import PRICES, Order
from examples.shop.shop import Line
from examples.tickets.tickets import Ticket
from tests.chaos.oracle.machines import Colour, Label, Note, Parcel, Point

VALUES = (
    None,
    "é\ud800",
    10**5000,
    float("nan"),
    float("inf"),
    b"\xff",
    bytearray(b"a"),
    (1, ("a", [2])),
    {"a", "b", "c"},
    frozenset({1, 2}),
    {1: "a", (2, 3): "b"},
    {"text": "a"},
    {"failed": {"error": "a", "message": "b"}},
    {"base64": "YQ=="},
    OrderedDict(b=1, a=2),
    Counter("aac"),
    defaultdict(list, a=[1]),
    deque([1], 3),
    Decimal("1.50"),
    date(2024, 2, 29),
    time(12, 30),
    datetime(2024, 2, 29, tzinfo=UTC),
    timedelta(days=1),
    UUID(int=7),
    Path("a/b"),
    ip_address("::1"),
    ip_network("10.0.0.0/8"),
    Colour.RED,
    Point(1, 2),
    Parcel(Colour.RED, [Point(3, 4)]),
    Label(frozenset("abc")),
    Note("a"),
    KeyError("a"),
)


def failed(error, message=ANY):
    return {"failed": {"error": error, "message": message}}


class Model:
    """A model with one method for each method of the machine."""

    per_key = False
    start = 0

    def initial(self):
        return self.start

    def step(self, state, method, arguments):
        return getattr(self, method.rpartition(".")[2])(state, **arguments)


class Calls(ModelWorkload):
    """Clients that take turns with ``commands`` and ``queries``, so a short run makes all."""

    name = "oracle"
    queries = ()

    def __init_subclass__(cls):
        cls.model = f"{cls.__module__}:{cls.__name__}.Expected"

    def draw(self, process):
        pending = process.memory.setdefault("pending", [])
        if not pending:
            pending += [*self.commands(process.rng), process.rng.choice(self.queries)]
        return pending.pop(0)

    def last_calls(self):
        return self.queries


class Counting(Calls):
    queries = (Call("read", reads=True),)

    def commands(self, rng):
        return [Call("add", {"amount": rng.randint(1, 9)}) for _ in range(3)]

    class Expected(Model):
        def add(self, total, amount):
            return total + amount, total + amount

        def read(self, total):
            return total, total


class Storing(Calls):
    queries = tuple(Call("read", {"key": key}, key, reads=True) for key in range(3))

    def commands(self, rng):
        written, removed = rng.choices(range(3), k=2)
        arguments = {"key": written, "value": str(rng.random()), "method": "", "process": 0}
        return [Call("put", arguments, written), Call("get", {"key": removed}, removed)]

    class Expected(Model):
        per_key = True
        start = None

        def put(self, stored, value, **_):
            return value, None

        def get(self, stored, key):
            return None, stored

        def read(self, stored, key):
            return stored, stored or failed("KeyError", str(key))


class Entering(Calls):
    queries = (Call("names", reads=True),)

    def commands(self, rng):
        return [Call("enter", {"guests": tuple(rng.sample("abcdefghijkl", 3))}), Call("dismiss")]

    class Expected(Model):
        start = frozenset()

        def enter(self, present, guests):
            return present.union(guests), present.union(guests)

        def dismiss(self, present):
            if not present:
                raise Refused("empty")
            return present - {min(present)}, min(present)

        def names(self, present):
            return present, {"text": f"dict_keys({sorted(present)})"}


class EnteringWithTexts(Entering):
    class Expected(Entering.Expected):
        def enter(self, present, guests):
            return present.union(guests), {"text": repr({*present, *guests})}


class Giving(Calls):
    queries = tuple(Call("share", {"people": people}, reads=True) for people in (0, 3))

    def commands(self, rng):
        return [Call("give", {"amount": Decimal(rng.randrange(999)) / 100}) for _ in range(3)]

    class Expected(Model):
        per_key = True
        start = Decimal(0)

        def give(self, total, amount):
            return total + amount, total + amount

        def share(self, total, people):
            return total, total / people if people else failed("ValueError", "nobody")


class GivingToBoth(Giving):
    funds = ("north", "south")
    queries = tuple(Call(f"{fund}.share", {"people": 2}, fund, reads=True) for fund in funds)

    def commands(self, rng):
        return [Call(f"{fund}.give", {"amount": Decimal("0.1")}, fund) for fund in self.funds]


class Swapping(Calls):
    queries = (Call("look", reads=True),)

    def commands(self, rng):
        numbers = rng.sample(range(len(VALUES)), len(VALUES))
        return [Call("swap", {"value": VALUES[number], "number": number}) for number in numbers]

    class Expected(Model):
        def swap(self, stored, value, number):
            assert type(value) is type(VALUES[number])
            return number, VALUES[stored]

        def look(self, stored):
            return stored, VALUES[stored]


class Booking(Calls):
    queries = (Call("Tickets.taken", reads=True),)

    def commands(self, rng):
        seat = rng.randint(1, 8)
        reserve = Call("Tickets.reserve", {"seat": seat, "guest": f"{rng.choice('abc')}{seat}"})
        return [reserve, Call("Tickets.pay", {"seat": rng.randint(1, 3)})]

    class Expected(Model):
        start = frozenset()

        def reserve(self, tickets, seat, guest):
            if any(ticket[0] == seat for ticket in tickets):
                raise Refused("this seat is not available")
            return tickets | {(seat, guest, False)}, None

        def pay(self, tickets, seat):
            for number, guest, paid in tickets:
                if number == seat and not paid:
                    return tickets ^ {(seat, guest, False), (seat, guest, True)}, None
            raise Refused("this seat has no unpaid reservation")

        def taken(self, tickets):
            return tickets, [Ticket(*ticket) for ticket in sorted(tickets)]


class Banking(Calls):
    queries = (Call("balances", reads=True),)

    def commands(self, rng):
        source, target = rng.sample("ab", 2)
        return [
            Call("open", {"name": source, "balance": 10}),
            Call("transfer", {"source": source, "target": target, "amount": rng.randint(1, 30)}),
        ]

    class Expected(Model):
        start = frozenset()

        def open(self, accounts, name, balance):
            if name in dict(accounts):
                return accounts, failed("IntegrityError")
            return accounts | {(name, balance)}, None

        def transfer(self, accounts, source, target, amount):
            balances = dict(accounts)
            if target not in balances or balances.get(source, 0) < amount:
                return accounts, failed("IntegrityError")
            balances[source] -= amount
            balances[target] += amount
            return frozenset(balances.items()), ANY

        def balances(self, accounts):
            return accounts, dict(accounts)


class Shopping(Calls):
    queries = (Call("available", {"item": "tea"}, reads=True),)

    def commands(self, rng):
        first, second, third = (Line(item="tea", count=rng.randint(1, 4)) for _ in range(3))
        return [
            Call("restock", {"line": first}),
            Call("place", {"customer": "ada", "lines": [second, third]}),
            Call("pay", {"order_id": UUID(int=0)}),
        ]

    class Expected(Model):
        def restock(self, stock, line):
            return stock + line.count, None

        def place(self, stock, customer, lines):
            count = sum(line.count for line in lines)
            if stock < count:
                raise Refused("tea is out of stock")
            return stock - count, ANY

        def pay(self, stock, order_id):
            raise Refused("there is no such order")

        def available(self, stock, item):
            return stock, stock


class Ordering(Calls):
    queries = tuple(Call("order", {"number": number}, reads=True) for number in (1, 9999))

    def commands(self, rng):
        return [Call("reserve", {"customer": "a", "item": "tea"})] * 2

    class Expected(Model):
        def reserve(self, orders, customer, item):
            return orders + 1, orders + 1

        def order(self, orders, number):
            if number > orders:
                raise Refused(f"there is no order {number}")
            return orders, Order("a", "tea", 1, PRICES["tea"], at=ANY, status=ANY)


class Visiting(Calls):
    queries = tuple(Call("total", {"page": page}, page, reads=True) for page in "ab")

    def commands(self, rng):
        day = date(2024, 1, rng.randint(1, 3))
        return [Call("record", {"page": page, "day": day}, page) for page in "ab"]

    class Expected(Model):
        per_key = True
        start = ()

        def record(self, days, page, day):
            return tuple(sorted((*days, day))), days.count(day) + 1

        def total(self, days, page):
            return days, len(days)


class Adding(ProgramWorkload):
    """The clients of ``services.py``."""

    model = f"{__name__}:Adding.Expected"
    defaults = WorkloadOptions(clients=4, rate=30.0)
    refusals = (409,)

    def draw(self, process):
        name = process.rng.choice("abc")
        if process.rng.random() < 0.4:
            return Call("read", {"name": name}, name, reads=True)
        return Call("add", {"name": name, "amount": process.rng.randint(1, 1000)}, name)

    async def send(self, client, call):
        response = await client.post(f"/{call.method}", json=call.arguments)
        return response.raise_for_status().json()

    class Expected(Model):
        per_key = True

        def add(self, total, name, amount):
            return total + amount, None

        def read(self, total, name):
            return total, total


class AddingToSeveral(Adding):
    """The clients of ``services.Several``. Each name is that of the method that writes it."""

    model = f"{__name__}:AddingToSeveral.Expected"
    names = ("add", "ignore", "refuse", "retry")

    def draw(self, process):
        name = process.rng.choice(self.names)
        if process.rng.random() < 0.4:
            return Call("peek" if name == "add" else "read", {"name": name}, name, reads=True)
        return Call(name, {"name": name, "amount": process.rng.randint(1, 10**6)}, name)

    class Expected(Adding.Expected):
        ignore = refuse = retry = Adding.Expected.add
        peek = Adding.Expected.read
