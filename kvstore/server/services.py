"""Assembles the gRPC, JSON and HTTP applications of a member."""

from __future__ import annotations

from functools import partial

from consensus.errors import DataDamaged
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from kvstore.auth.passwords import Passwords
from kvstore.console.app import Console
from kvstore.console.cluster import ClusterOperations
from kvstore.console.remote import RemoteMembers
from kvstore.errors import Status
from kvstore.http2.stream import App
from kvstore.rpc.app import RequestRouter
from kvstore.rpc.auth import AuthService
from kvstore.rpc.cluster import ClusterService
from kvstore.rpc.context import ServerContext
from kvstore.rpc.election import ElectionService
from kvstore.rpc.gateway import Gateway
from kvstore.rpc.grpc_asgi import GrpcApp
from kvstore.rpc.health import HealthService
from kvstore.rpc.http import HttpEndpoints
from kvstore.rpc.interceptor import intercept
from kvstore.rpc.kv import KVService
from kvstore.rpc.lease import LeaseService
from kvstore.rpc.lock import LockService
from kvstore.rpc.maintenance import MaintenanceService
from kvstore.rpc.rangestream import range_stream
from kvstore.rpc.registry import Registry
from kvstore.rpc.status import status_of
from kvstore.rpc.timing import timed
from kvstore.rpc.wait_queue import WaitQueue
from kvstore.rpc.watch import WatchService
from kvstore.server.config import ServerConfig
from kvstore.server.loopmonitor import LoopMonitor
from kvstore.server.metrics import ServerMetrics
from kvstore.v2http.app import V2App
from kvstore.watch import WatchHub


class Services:
    """The applications for the client, the HTTP and the metrics ports of a member."""

    def __init__(
        self,
        config: ServerConfig,
        context: ServerContext,
        monitor: LoopMonitor,
        tasks: TaskSupervisor,
    ) -> None:
        self._node = context.node
        self._passwords = Passwords(config.bcrypt_cost)
        context.authenticator.permission_listeners.add(self._passwords.forget)
        machine = context.machine
        hub = WatchHub(machine.store, context.header, max_request_bytes=config.max_request_bytes)
        machine.store.watch_sink = hub
        progress_interval_s = config.progress_notify_interval_s
        kv, lease = KVService(context), LeaseService(context)
        wait_queue = WaitQueue(context, kv, lease, hub)
        auth = AuthService(context, self._passwords)
        methods = (
            *kv.methods(range_stream=partial(range_stream, context)),
            *WatchService(context, hub, progress_interval_s=progress_interval_s).methods(),
            *lease.methods(),
            *LockService(wait_queue, kv).methods(),
            *ElectionService(wait_queue).methods(),
            *ClusterService(context).methods(),
            *MaintenanceService(context, machine.store.path.parent).methods(),
            *HealthService().methods(),
            *auth.methods(),
        )
        checked = intercept(methods, context)
        registry = Registry(map(timed, checked) if config.extensive_metrics else checked)
        self.grpc = GrpcApp(registry, config.max_request_bytes, self._status_of)
        self._gateway = (
            Gateway(
                registry,
                config.max_request_bytes,
                config.max_txn_ops,
                self._status_of,
                context.must_wait,
            )
            if config.gateway
            else None
        )
        self._v2: V2App | None = None
        if config.enable_v2:
            compacts = config.auto_compaction.enabled
            self._v2 = V2App(context, registry, hub, auth, self._status_of, compacts=compacts)
        self.metrics = ServerMetrics(context, registry, self.grpc.traffic, monitor, hub, tasks)
        http = HttpEndpoints(context, self.metrics.render, tasks)
        self.metrics_app = RequestRouter(None, None, http, cors=config.cors)
        mounts: dict[str, App] = {}
        self._console = Console(
            registry,
            config.max_request_bytes,
            config.max_txn_ops,
            self._status_of,
            ClusterOperations(
                RemoteMembers(config.client_tls, [config.peer_tls.trusted_ca]),
                context.node.engine,
                self.metrics.render,
            ),
            read_only=config.ui == "read-only",
        )
        if config.ui != "off":
            mounts["/ui"] = self._console
        self.http_app = RequestRouter(
            None if config.http_urls else self.grpc,
            self._gateway,
            http,
            v2=self._v2,
            cors=config.cors,
            hosts=config.host_whitelist,
            mounts=mounts,
        )
        self.client_app = (
            RequestRouter(self.grpc, None, None) if config.http_urls else self.http_app
        )

    def _status_of(self, error: BaseException) -> Status | None:
        """Map an error to a gRPC status; for damage, also stop the node to rebuild the store."""
        if isinstance(error, DataDamaged):
            self._node.rebuild(str(error))
        return status_of(error)

    def close(self) -> None:
        """End all calls and refuse new ones."""
        self._passwords.close()
        self._console.close()
        if self._gateway is not None:
            self._gateway.close()
        if self._v2 is not None:
            self._v2.close()
        self.grpc.close()
