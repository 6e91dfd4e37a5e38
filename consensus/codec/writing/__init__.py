"""The encoder. Each class has a *writer*: a function that returns the text of an instance.

| module | content |
|---|---|
| ``walk`` | the state of one pass over a value, and the loops over lists and objects |
| ``general`` | the writer for any tagged value, which defines the format |
| ``standard``, ``templates`` | writers that have prepared what a class's instances have in common |
| ``deep`` | the writer for a value at which the others exceed the recursion limit |
| ``selection`` | which class gets which writer |

A prepared writer passes each unusual instance to the general writer. Members of different releases
compare hashes of the texts, so no text may change.
"""
