"""Former location of ``codec.classes``."""

from consensus.machines.codec.classes import ClassTable as ClassTable
