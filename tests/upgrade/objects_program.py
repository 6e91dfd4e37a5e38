"""Machines with objects that release 0.8 damages."""

from dataclasses import dataclass

from consensus import MethodMachine, Refused, Table, command, context, query


class SoldOut(Exception):
    def __init__(self, item):
        super().__init__(f"{item} is sold out")


@dataclass
class Gerät:
    raum: str
    größe: int


class Shop(MethodMachine):
    def __init__(self):
        self.errors = []

    @command
    def note(self) -> tuple[int, ...]:
        self.errors.append(SoldOut("tea"))
        return context.release()

    @command(atomic=True)
    def refuse(self) -> None:
        self.errors.clear()
        raise Refused("closed")

    @query
    def messages(self) -> list[str]:
        return list(map(str, self.errors))


class Inventar(MethodMachine):
    def __init__(self):
        self.geräte = Table(indexes=["raum", "größe"])

    @command
    def füge_hinzu(self, nummer: int, gerät: Gerät) -> None:
        self.geräte[nummer] = gerät

    @command
    def importiere(self, geräte: dict[int, Gerät]) -> tuple[int, ...]:
        self.geräte.update(geräte)
        return context.release()

    @query
    def finde(self, werte: dict) -> dict[int, Gerät]:
        return dict(self.geräte.where(**werte))
