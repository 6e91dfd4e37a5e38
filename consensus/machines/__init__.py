"""``MethodMachine``, and the adapters through which the framework uses each kind of machine.

The modules here declare machines and adapt them. The folders do the adapters' work:

| folder | subject |
|---|---|
| ``commands``, ``queries`` | running a method |
| ``state`` | the attributes, and their snapshots |
| ``outcomes`` | results and exceptions |
| ``source`` | the machine's code |
| ``signatures`` | signatures and arguments |
| ``timers`` | pending timers |
"""
