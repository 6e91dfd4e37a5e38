"""Makes each command of an in-memory machine a transaction.

A command that raises must change nothing. Copying the state before each command would do that, but
its cost grows with the state. Recording the changes instead is not possible either: ``heapq`` and
other compiled code change a list without calling any method that we could override.

What we can see is every way *into* the state, because a command reaches it only through ``self``.
So before the machine hands out an attribute, it saves a shallow copy of each object that can be
reached from that value. If the command raises, those objects are refilled in place. It does not
matter which code has changed them, and objects that were shared are still shared.

The invariant is that *a command holds no object of the state that has not been saved*. Code that
gets at the attributes in another way breaks it, such as ``object.__getattribute__``, a thread that
the command starts, or a module variable that refers to a part of the state.

Saving a whole dictionary for ``self.users[key]`` would be slow, so ``access`` saves single items
for the expressions that ``keyed_uses`` finds in the source. That is only a shortcut. One member can
have the source while another does not, so no result may depend on how much has been saved.

- ``parts`` reads and refills one object.
- ``savepoint`` has what one command has saved, and restores it.
- ``verdict`` fails a command that would leave a state which no snapshot can hold.
- ``unique`` fails a command that would violate a unique constraint.
- ``constants`` finds the objects whose sharing the verdict must ignore.
- ``remains`` makes the exception, and the loops of a calling command, alike on all members.
- ``transactions`` runs commands, and the commands that they call, with a savepoint each.
"""
