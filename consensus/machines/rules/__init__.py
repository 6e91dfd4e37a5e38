"""Searches the source of a machine for code that would make the members differ.

A finding can keep a program from starting, so a false one is worse than a miss. The search knows
the values of global variables and the types of a new machine's attributes, and nothing else about
types. Wherever that leaves a doubt, it finds nothing. The checking mode, the comparison of states
and ``services.checks.modules`` notice the rest while the program runs.

| module | role |
|---|---|
| ``search`` | follows the calls of commands and queries, and collects the findings |
| ``functions`` | the syntax tree of a function, and what its names refer to |
| ``host`` | finds clocks and random values |
| ``sets`` | finds uses of the order of a set |
| ``changes`` | finds changes of outside variables, and of the state in a query |
"""
