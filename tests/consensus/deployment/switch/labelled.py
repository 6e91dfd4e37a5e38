"""A program for members in their own processes, whose label comes from the environment."""

import os

from consensus import MethodMachine, command

LABEL = os.environ.get("TEST_LABEL", "")


class Labelled(MethodMachine, label=LABEL):
    @command
    def label(self) -> str:
        return LABEL
