"""``Table``: the mapping, its encoded rows, the order of their keys, and their indexes.

Values of all types are compared through plain tuples. The terms, for the key 5 of a row whose
field ``customer`` is "ann":

- A *rank* is the number of a group of types whose values can be compared; see ``Rank``.
- An *order* stands for a key: its rank, and then its value, as in ``(Rank.NUMBER, 5)``. The order
  of a tuple has the orders of its items. The tree of the rows is sorted by orders.
- A *part* stands for the value of a field, as in ``(Rank.TEXT, "ann")``. It always has two items,
  so a longer or shorter order is nested in its second item.
  For a list or set, the part has the sorted parts of its elements.
- An *extended part* stands for a field with a plain tuple or a ``Fraction``. It contains the
  ordinary part, which sorts and counts the row; the part of the items inside all tuples, which
  ``where`` matches; and whether an ``OldPath`` would give another ordinary part.
- An *entry* is the item of an index: the parts of some fields, and then the part of the key, as in
  ``(Rank.TEXT, "ann", Rank.NUMBER, 5)``. It is flat, because nested tuples take longer to compare.
- A *position* is the end of an entry: the parts of the fields of ``order_by``, and of the key. A
  cursor is the text of a position.
- The *kind* of a part is its rank, or the name of its enumeration; for a list, the set of the
  kinds of its elements. A lookup whose value is of another kind than the field is a mistake.

These tuples have no classes of their own, because the garbage collector stops scanning only plain
tuples of numbers and texts. Read them with the functions of ``parts``.
"""
