"""Former place of ``usage_of``."""

from consensus.machines.code import usage_of as usage_of
