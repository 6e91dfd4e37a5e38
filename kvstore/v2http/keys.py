"""/v2/keys: chooses the operation for a request's method and options."""

from __future__ import annotations

import attrs

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.jsonbody import cancel_if_disconnected
from kvstore.rpc.lease import LeaseService
from kvstore.v2 import errors
from kvstore.v2.errors import V2Error
from kvstore.v2.leases import is_directory_lease
from kvstore.v2.nodes import Event, TreeNode
from kvstore.v2.tree import Tree
from kvstore.v2http.encoding import encode_event
from kvstore.v2http.options import Options, read_options
from kvstore.v2http.request import Request
from kvstore.v2http.watch import serve_watch
from kvstore.watch import WatchHub


async def serve_keys(request: Request, hub: WatchHub) -> None:
    """Serve one request."""
    request.allow("HEAD", "GET", "PUT", "POST", "DELETE")
    options = await read_options(request)
    if options.wait:
        await serve_watch(request, options, hub)
        return
    if request.method not in ("GET", "HEAD") and request.context.must_wait():
        event = await cancel_if_disconnected(_run(request, options), request.wait_disconnected())
    else:
        event = await _run(request, options)
    writes = request.method in ("PUT", "POST")
    brief = writes and options.no_value
    body = {"action": event.action} if brief else await encode_event(request, event)
    await request.respond(201 if writes and event.previous is None else 200, body, event.index)


async def _run(request: Request, options: Options) -> Event:
    tree, key = Tree(request.invoke), options.key
    value = None if options.directory else options.value
    match request.method:
        case "POST":
            return await tree.create_in_order(key, value, options.ttl_s)
        case "PUT" if options.exists is False:
            return await tree.create(key, value, options.ttl_s)
        case "PUT" if options.refresh:
            return await _refresh(request, tree, options)
        case "PUT" if options.exists or options.expected:
            return await _update(tree, options)
        case "PUT" if options.directory:
            return await _set_directory(tree, options)
        case "PUT":
            return await tree.set(key, value, options.ttl_s)
        case "DELETE" if options.expected or not (options.directory or options.recursive):
            return await tree.remove(key, options.expected)
        case "DELETE":
            return await tree.remove_directory(key, recursive=options.recursive)
    # v2 clients expect answers from a member without a leader, unless they ask for a quorum.
    local = not options.quorum and request.context.node.status().engine.leader is None
    tree = Tree(request.invoke, serializable=local)
    return await tree.get(key, children=True, recursive=options.recursive)


async def _set_directory(tree: Tree, options: Options) -> Event:
    try:
        return attrs.evolve(await tree.create(options.key, None, options.ttl_s), action="set")
    except V2Error as error:
        if error.code == errors.KEY_EXISTS:
            raise V2Error(errors.NOT_A_FILE, error.cause, error.index) from None
        raise


async def _update(tree: Tree, options: Options) -> Event:
    value = options.value
    if not value and not options.expected and (await tree.get(options.key)).node.is_directory:
        return await tree.update_directory(options.key, options.ttl_s)
    return await tree.update(options.key, value, options.ttl_s, options.expected)


async def _refresh(request: Request, tree: Tree, options: Options) -> Event:
    """Restart a time to live. Watchers see no event unless its length changes."""
    action = "compareAndSwap" if options.expected else "update" if options.exists else "set"
    found = await tree.get(options.key)
    if options.expected:
        options.expected.check(found)
    node = found.node
    if node.is_directory:
        event = await _refresh_directory(request, tree, options, node)
    elif await _renew(request, node.lease, options.ttl_s):
        event = Event(action, found.index, node, node)
    else:
        event = await tree.update(options.key, None, options.ttl_s, options.expected)
    return attrs.evolve(event, action=action)


async def _refresh_directory(
    request: Request, tree: Tree, options: Options, node: TreeNode
) -> Event:
    is_renewed = is_directory_lease(node.lease) and await _renew(request, node.lease, options.ttl_s)
    if is_renewed and (event := await tree.confirm_refresh(node)):
        return event
    if options.exists:
        return await tree.update_directory(options.key, options.ttl_s)
    return await tree.restart_directory_ttl(options.key, options.ttl_s, create=False)


async def _renew(request: Request, lease: int, ttl_s: int) -> bool:
    """Renew a lease if it has this time to live and no other key; return whether it did."""
    found = await request.invoke(pb.LeaseTimeToLiveRequest(ID=lease, keys=True))
    if found.grantedTTL != ttl_s or len(found.keys) != 1:
        return False
    context = request.context
    check = context.machine.authorizer.check_lease
    await context.authenticator.authorize(request, check, pb.LeaseKeepAliveRequest(ID=lease))
    return await LeaseService(context).renew(lease) > 0
