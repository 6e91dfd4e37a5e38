"""``Table``: the mapping, its serialized rows, the order of their keys, and their indexes.

Start with ``mapping`` for reads and writes, and with ``view`` for lookups. A *lookup* is the
evaluation of ``where``, ``order_by`` or ``count_by``. A row's *text* is its serialized key and row,
as one string. A row is *open* while it also exists as an object, which a command can modify.

Python cannot compare values of different types, so tables sort plain tuples that stand for the
values. The terms, for the key 5 of a row whose field ``customer`` is "ann":

- A *rank* is the number of a group of types whose values can be compared; see ``Rank``.
- An *order* is the sort key for a table key: its rank, and then its value, as in ``(Rank.NUMBER,
  5)``. The order of a tuple contains the orders of its items. The tree of rows is sorted by orders.
- A *part* is the sort key for the value of a field, as in ``(Rank.TEXT, "ann")``. It always has two
  items, so a longer or shorter order is nested in its second item. For a list or set, the part
  contains the sorted parts of its elements.
- An *extended part* is used for a field with a plain tuple or a ``Fraction``. It contains the
  ordinary part, which sorts and counts the row; the part of the items inside all tuples, which
  ``where`` matches; and whether an ``OldPath`` would give a different ordinary part.
- An *entry* is what an index stores for a row: the parts of the indexed fields, and then the part
  of the key, as in ``(Rank.TEXT, "ann", Rank.NUMBER, 5)``. It is flat, because nested tuples take
  longer to compare.
- A *position* is a row's place in a view: the parts of the ``order_by`` fields, and of the key. A
  cursor is a position encoded as a string.
- The *kind* of a part is its rank, or the name of its enum; for a list, the set of the kinds of its
  elements. Searching a field for a value of another kind is reported as a mistake.

These tuples have no classes of their own, because the garbage collector stops scanning only plain
tuples of numbers and strings. Read them with the functions of ``parts``.
"""
