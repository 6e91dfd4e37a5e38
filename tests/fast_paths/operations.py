"""The values, commands, queries and migrations of the generated programs."""

from collections import Counter, OrderedDict, deque
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from typing import Any, NamedTuple
from uuid import UUID

PLACES = ["Keller", "Küche", "屋根", '"],[', "\\", '"place":']
LEAVES = [
    *(None, True, 1, -0.0, 1e100, float("inf"), 2**70, "", "NaN", "\x7f", "\ud800", b"\xff"),
    *('{"$":"class Part","$":{', "long " * 1200, Decimal("1.50"), Fraction(1, 3), UUID(int=7)),
    *(date(2030, 1, 2), datetime(2030, 1, 2, 3, fold=1), datetime(2030, 1, 2, tzinfo=UTC)),
    datetime(2030, 1, 2, tzinfo=timezone(timedelta(hours=2), "Süd")),
]
KEYS = [int, lambda n: f'ä"],[{n}', lambda n: UUID(int=n * 3**70), lambda n: (n % 3, f"é{n}")]
KEY_COUNT = 40


class Vocabulary(NamedTuple):
    """The classes and field names of one program."""

    row: Any
    part: Any
    colour: Any
    wrappers: list
    error: Any
    counting_list: Any
    place: str
    size: str
    extra: str

    def variant(self, choices, name):
        """Return a choice that is the same throughout the program."""
        return choices[
            sum(f"{self.row.__name__}{self.part.__name__}{name}".encode()) % len(choices)
        ]

    def new_key(self, rng):
        return self.variant(KEYS, self.place)(rng.randrange(KEY_COUNT))

    def new_size(self, rng):
        number = rng.randrange(4)
        time, colour = datetime(2030, 1, 1, number, tzinfo=UTC), [*self.colour][number % 2]
        mixed = rng.choice([int, float, Decimal, Fraction])(number)
        return self.variant([number, number, mixed, time, colour], self.size)

    def new_record(self, kind, rng, extra):
        fields = {self.place: rng.choice(PLACES), self.size: self.new_size(rng), self.extra: extra}
        return kind(**dict(sorted(fields.items())))

    def new_row(self, rng):
        is_simple = self.variant([True, False], self.extra) or rng.random() < 0.5
        return self.new_record(self.row, rng, self.new_value(rng, 0 if is_simple else 2))

    def new_value(self, rng, depth):
        if not depth:
            return rng.choice([*LEAVES, *self.colour, *self.colour])
        first, second = (self.new_value(rng, rng.randrange(depth)) for _ in range(2))
        counting = self.counting_list()
        counting.append(first)
        part = self.new_record(self.part, rng, first)
        return rng.choice(
            [
                *([first, second], (first, second), [first, first], deque([first], 3)),
                *({"$": first, "ö": second}, {1: first, (2,): second}, OrderedDict(b=1, a=first)),
                *({*PLACES}, frozenset({1, 12, 3}), Counter("aää"), bytearray(b"a")),
                *(part, part, [part], (part, part), counting, self.error(rng.choice(PLACES))),
                *(wrapper(first) for wrapper in self.wrappers),
            ]
        )


def assign(rows, key, name, value):
    """Change a row in place, unless it is immutable."""
    try:
        setattr(rows[key], name, value)
    except AttributeError:
        rows[key] = rows[key]


def change(machine, rows, words, rng):
    results = []
    for _ in range(4):
        key, name = words.new_key(rng), rng.choice(PLACES)
        match rng.randrange(9):
            case 0:
                rows[key] = words.new_row(rng)
            case 1:
                results.append(rows.pop(key, None))
            case 2:
                for each in list(rows)[:: rng.choice([1, 5])]:
                    assign(rows, each, words.place, rng.choice(PLACES))
                    results.append(len(rows.where(**{words.place: name})))
            case 3 | 4:
                machine.kept[name] = words.new_value(rng, 3)
                results.append(machine.kept[name])
            case 5:
                extras = [words.new_value(rng, rng.randrange(5) // 4) for _ in range(5)]
                machine.parts = [words.new_record(words.part, rng, each) for each in extras]
            case 6:
                inside = machine.kept[name] = [machine.kept.get(rng.choice(PLACES))]
                if rng.random() < 0.3:
                    inside.append(words.new_record(words.part, rng, inside))
            case 7:
                machine.limit = machine.limits[rng.choice(["low", "high"])]
                if rng.random() < 0.3:
                    machine.limit.append(words.new_value(rng, 1))
            case 8:
                results.append(list(view_of(rows, words, rng)))
    return results


def view_of(rows, words, rng):
    wanted = {words.place: rng.choice(PLACES), words.size: words.new_size(rng)}
    if rng.random() < 0.2:
        wanted[f"{words.extra}.{words.place}"] = rng.choice(PLACES)
    view = rows.where(**dict(rng.sample([*wanted.items()], rng.randrange(3))))
    order = rng.sample([words.place, words.size], rng.randrange(2))
    return view.order_by(*order, reverse=rng.random() < 0.3)


def look_up(rows, words, rng):
    view = view_of(rows, words, rng)
    uses = [view.values, view.items, view.keys, lambda: view, lambda: rows.count_by(words.size)]
    return rng.choice([*uses, lambda: view.page(3, view.page(2)[1])])()


def migrate(machine, rows, words, rng):
    """Leave most objects untouched."""
    if rng.random() < 0.7:
        held = [rows[key] for key in list(rows)[::7]]
        for key in rows:
            assign(rows, key, words.size, words.new_size(rng))
        machine.kept["sizes"] = [getattr(row, words.size) for row in held]
        machine.kept["counts"] = rows.count_by(words.place)
    if rng.random() < 0.3:
        machine.archive = rows.copy()
    if rng.random() < 0.3:
        change(machine, rows, words, rng)
        raise ValueError("the migration fails")
