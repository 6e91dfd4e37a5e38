"""A machine that emits events, and readers of these events."""

from dataclasses import dataclass

from consensus import MethodMachine, command, context
from statemachines import subscribe


@dataclass
class Sold:
    number: int


class Shop(MethodMachine):
    @command
    def sell(self, *, numbers: list):
        for number in numbers:
            context.emit(Sold(number))
            context.emit("noise")


def drain(shop, name="billing", **options):
    return list(subscribe(shop, Sold, name=name, idle_s=0, **options))


def numbers(deliveries):
    return [each.value.number for each in deliveries]
