"""Service registration and discovery."""

from __future__ import annotations

import json
from typing import Any, Final

import attrs

from consensus import Refused, command, context, query
from consensus.machines.signatures.encoding import call_endings
from statemachines.checks import check_text, check_ttl_ms, check_value
from statemachines.rows import Rows
from statemachines.timed import Key, TimedMachine

INSTANCES_MAX: Final = 10_000
"""Instances of all services together."""

METADATA_BYTES_MAX: Final = 4096
"""Largest metadata of an instance, in bytes of JSON."""


@attrs.frozen(slots=True)
class Instance:
    """A running instance, with the version of the registry when it was registered."""

    address: str
    metadata: str
    version: int
    ttl_ms: int
    expires_ms: int


class ServiceRegistry(TimedMachine):
    """A registry for service discovery. An instance is removed when its heartbeats stop.

    ::

        registry = replica.replicate(ServiceRegistry())
        with replica:
            registry.register(
                service="web", instance="web-1", address="10.0.0.1:80", ttl_ms=10_000
            )
            registry.heartbeat(service="web", instance="web-1")  # well within ttl_ms
            found = registry.discover(service="web")

    Guarantees: all operations are linearizable. ``version`` increases whenever any instance
    changes, but not on heartbeats. A crashed instance stays listed for up to ``ttl_ms``, so be
    prepared to try another instance.
    """

    _raftyard_renewals = call_endings("heartbeat")
    _raftyard_releases = call_endings("deregister")

    def reset(self) -> None:
        super().reset()
        self._services: dict[str, dict[str, Instance]] = {}
        self._version = 0

    @command
    def register(
        self, service: str, instance: str, address: str, ttl_ms: int, metadata: Any = None
    ) -> dict[str, int]:
        """Add or replace an instance.

        Returns:
            A dictionary with the registry's ``version``, and ``expires_ms``, the time at which the
            instance is removed unless it sends a heartbeat.
        """
        check_text("service", service)
        check_text("instance", instance)
        check_text("address", address)
        check_ttl_ms("ttl_ms", ttl_ms)
        text = check_value("metadata", metadata, METADATA_BYTES_MAX)
        if instance not in self._services.get(service, {}) and len(self.deadlines) >= INSTANCES_MAX:
            raise Refused(f"{INSTANCES_MAX} instances are registered; deregister some first")
        self._version += 1
        expires_ms = self.entry.clock_ms + ttl_ms
        self._set(service, instance, Instance(address, text, self._version, ttl_ms, expires_ms))
        return {"version": self._version, "expires_ms": context.epoch_ms(expires_ms)}

    @command
    def heartbeat(self, service: str, instance: str) -> dict[str, int]:
        """Keep an instance registered for another ``ttl_ms``, and return ``expires_ms``.

        Raises ``Refused`` if the instance is no longer registered. In that case, register it again.
        """
        record = self._services.get(check_text("service", service), {}).get(
            check_text("instance", instance)
        )
        if record is None:
            raise Refused(f"{instance!r} of {service!r} is not registered; register it again")
        expires_ms = self.entry.clock_ms + record.ttl_ms
        self._set(service, instance, attrs.evolve(record, expires_ms=expires_ms))
        return {"expires_ms": context.epoch_ms(expires_ms)}

    @command
    def deregister(self, service: str, instance: str) -> dict[str, Any]:
        """Remove an instance. Return whether it was ``removed``, and the registry's ``version``."""
        check_text("service", service)
        check_text("instance", instance)
        removed = instance in self._services.get(service, {})
        if removed:
            self.deadlines.cancel((service, instance))
            self._remove(service, instance)
        return {"removed": removed, "version": self._version}

    @query
    def discover(self, service: str) -> dict[str, Any]:
        """Return the ``instances`` of a service sorted by name, and the registry's ``version``.

        The version covers all services. A watch of this query therefore yields a result whenever
        an instance of any service is registered or removed.
        """
        check_text("service", service)
        return {
            "instances": [
                {
                    "instance": name,
                    "address": record.address,
                    "metadata": json.loads(record.metadata),
                    "version": record.version,
                }
                for name, record in sorted(self._services.get(service, {}).items())
            ],
            "version": self._version,
        }

    @query
    def services(self) -> dict[str, Any]:
        """Return the instance counts of all ``services``, and the registry's ``version``."""
        counts = {name: len(instances) for name, instances in sorted(self._services.items())}
        return {"services": counts, "version": self._version}

    def lapse(self, key: Key, now_ms: int) -> None:
        self._remove(*key)

    def _raftyard_postpone(self, by_ms: int) -> None:
        for service, instances in self._services.items():
            for name, record in instances.items():
                self._set(service, name, attrs.evolve(record, expires_ms=record.expires_ms + by_ms))

    def dump(self) -> Rows:
        table = {
            (service, name): record
            for service, instances in self._services.items()
            for name, record in instances.items()
        }
        return Rows.of(self._version, table)

    def load_head(self, head: Any) -> None:
        self._version = head

    def load_row(self, key: Any, row: Any) -> None:
        service, name = key
        self._set(service, name, Instance(*row))

    def _set(self, service: str, instance: str, record: Instance) -> None:
        self._services.setdefault(service, {})[instance] = record
        self.deadlines.set((service, instance), record.expires_ms)

    def _remove(self, service: str, instance: str) -> None:
        self._version += 1
        del self._services[service][instance]
        if not self._services[service]:
            del self._services[service]
