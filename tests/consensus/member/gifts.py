"""A program that keeps data in a class attribute, and its fix."""

import array

from consensus import MethodMachine, command


def with_gifts(*, is_stored):
    class Shop(MethodMachine, label="one"):
        if is_stored:

            def __init__(self):
                self.gifts = []

        else:
            gifts = array.array("i")

        @command
        def sell(self, is_gift: bool) -> int:
            gifts = self.gifts if is_stored else Shop.gifts
            gifts.extend([1] * is_gift)
            return len(gifts)

    return Shop
