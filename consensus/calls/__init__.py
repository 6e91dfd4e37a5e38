"""Calls of a replicated machine, from a proxy to a node and back.

The path of a command:

1. ``ProxyMethod`` checks the arguments, and ``MachineChannel`` encodes the call.
2. ``Portal`` takes it to the event loop of the member or client.
3. ``Dispatcher`` adds it to a batch, numbers it, and repeats it as ``retries`` allows.
4. A ``Link`` takes the batch to a node: ``NodeLink`` in this process, or a
   ``consensus.client.connection.ClientConnection`` to a member, whose server has a ``NodeLink``.
5. ``MachineChannel.decode`` returns the result or raises the command's exception.

Clients load these modules too, so only the package ``member`` imports the node and the adapters.
"""
