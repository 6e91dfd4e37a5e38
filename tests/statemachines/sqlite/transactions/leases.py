"""Takes the writer's lease."""


def lock(ticket, lease_ms=1000, shared=False):
    return "transaction_lock", {"ticket": ticket, "lease_ms": lease_ms, "shared": shared}
