"""A class that the machine finds only through this module."""

from dataclasses import dataclass


@dataclass
class Part:
    number: int
