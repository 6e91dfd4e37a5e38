"""The operations of a client: requests to the routes of ``ClientApplication``."""

from __future__ import annotations

import abc
import asyncio
import contextlib
import math
import shlex
import ssl
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Iterator, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from consensus import backup, errors
from consensus.calls.retries import Retry
from consensus.client.failures import TIMEOUT, Failure, Reason, classify, explain, upload_advice
from consensus.client.groups import with_different_groups
from consensus.client.surveys import PATIENCE_S, Answer, survey
from consensus.client.wire import (
    TIMEOUT_S_MAX,
    BadRequest,
    decode_error,
    decode_result,
    encode_changes,
)
from consensus.operations import Health, Operations, check_page
from consensus.problems import Code, Problem, Severity, problems_in
from consensus.problems.codes import COMMANDS_WAIT_CODES
from consensus.runtime.exports import declare_types
from consensus.runtime.extras import needs_extra
from consensus.runtime.timeouts import CHANGE_TIMEOUT_S
from consensus.types import Consistency, Member, MemberChange

if TYPE_CHECKING:
    import httpx

    from consensus.backup.entries import LogFilter, LoggedCommand
    from consensus.backup.file import BackupInfo
    from consensus.report import GroupReport, PendingTimer

declare_types(
    __name__,
    {
        "consensus": ("BackupInfo", "LogFilter", "LoggedCommand"),
        "consensus.report": ("GroupReport", "PendingTimer"),
    },
)


CHECK_TIMEOUT_S: Final = 3.0
"""The least result of ``_check_timeout_s``."""
RETRY_S: Final = 0.1

_REFUSALS: Final = (
    errors.BadTransferTarget,
    errors.ChangeRefused,
    errors.ChangeUnderWay,
    errors.SnapshotFailed,
    errors.SwitchRefused,
    errors.Unsupported,
)
"""Errors that a client raises with the class that the member has raised."""
_OF_ONE_MEMBER: Final = (errors.ReadFailed, errors.QueueFull, errors.Halted, errors.Stopped)


class RemoteOperations(Operations):
    """Operates a group through the client ports at ``_endpoints``."""

    _endpoints: list[str]

    @property
    @abc.abstractmethod
    def _http(self) -> httpx.AsyncClient: ...

    @abc.abstractmethod
    async def _diagnose(self, endpoint: str, error: Exception, began_s: float) -> Failure: ...

    async def status(self, timeout_s: float | None = None) -> dict[str, dict[str, Any]]:
        """Return the status of each endpoint.

        If an endpoint fails, its entry is ``{"error": text, "reason": ...}``, where the reason is
        "unreachable", "closed", "timeout" or "refused".

        Args:
            timeout_s: how long to wait for each endpoint. By default, the client waits up to a
                quarter of ``operation_timeout_s`` for the first response, and two more election
                timeouts for the others.
        """
        return with_different_groups(await self._ask_all("/status", "name", timeout_s))

    async def health(self, timeout_s: float | None = None) -> dict[str, Health]:
        """Return the health of each endpoint.

        An endpoint that does not respond is reported as not live.

        Args:
            timeout_s: see ``status``.
        """
        found = with_different_groups(await self._ask_all("/health", "serving", timeout_s))
        return {endpoint: _health_of(answer) for endpoint, answer in found.items()}

    async def report(self, timeout_s: float | None = None) -> GroupReport:
        from consensus.client import reports  # its records would delay the start of each client

        answers, statuses = await asyncio.gather(
            self._ask_all("/report", "reporter", timeout_s),
            self.status(timeout_s),
        )
        return reports.combine(answers, statuses)

    async def list_timers(
        self, offset: int = 0, limit: int = 100, timeout_s: float | None = None
    ) -> tuple[PendingTimer, ...]:
        from consensus.report import PendingTimer
        from consensus.report.serialization import from_json

        check_page(offset, limit)
        body = {"offset": offset, "limit": limit}
        answer = await self._post_to_any("/timers", body, timeout_s, ready=False)
        return from_json(tuple[PendingTimer, ...], answer["timers"])

    async def _change_timers(
        self, action: str, command: str, key: str, timeout_s: float | None
    ) -> int:
        # A repetition would run a timer again that has failed in the first retry.
        def change(endpoint: str, left_s: float) -> Awaitable[Answer]:
            path, body = f"/timers/{action}", {"command": command, "key": key}
            return self._post(endpoint, path, body, left_s, lost=errors.OutcomeUnknown)

        return int((await self._on_any_member(change, timeout_s, ready=True))["count"])

    async def save_snapshot(self, member: str | None = None, timeout_s: float | None = None) -> int:
        """Make a member save a snapshot, and return its index; see ``Replica.save_snapshot``.

        Args:
            member: the member's name. You can omit it if the client has only one endpoint.
        """
        answer = await self._post(await self._endpoint_of(member), "/snapshot", {}, timeout_s)
        return int(answer["index"])

    async def rebuild(self, member: str | None = None, timeout_s: float | None = None) -> None:
        """Replace a member's state with the leader's; see ``Replica.rebuild``.

        Args:
            member: the member's name. You can omit it if the client has only one endpoint.
        """
        await self._post(await self._endpoint_of(member), "/rebuild", {}, timeout_s)

    async def choose_state(self, member: str | None = None, timeout_s: float | None = None) -> None:
        """Declare that a member has the right state; see ``Replica.choose_state``.

        Args:
            member: the member's name. You can omit it if the client has only one endpoint.
        """
        await self._post(await self._endpoint_of(member), "/choose", {}, timeout_s)

    async def backup(
        self,
        path: Path | str | BinaryIO,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float | None = None,
    ) -> BackupInfo:
        consistency = Consistency(consistency)

        async def download(endpoint: str, left_s: float) -> AsyncGenerator[bytes]:
            url = f"{endpoint}/backup"
            body = {"consistency": consistency.value, "timeout_s": left_s}
            # A member may need minutes to copy a large state, and reports its own timeouts.
            timeout = _timeouts(left_s, max(left_s, 600))
            with _unreachable(endpoint):
                async with self._http.stream("POST", url, json=body, timeout=timeout) as response:
                    if not response.is_success:
                        await response.aread()
                        raise _error_of(endpoint, response)
                    async for data in response.aiter_bytes(1024 * 1024):
                        yield data

        return await self._on_any_member(
            lambda endpoint, left_s: backup.save_backup(path, download(endpoint, left_s)),
            timeout_s,
            ready=consistency is Consistency.LINEARIZABLE,
            despite=COMMANDS_WAIT_CODES,
        )

    async def read_log(
        self, where: LogFilter | None = None, timeout_s: float | None = None
    ) -> list[LoggedCommand]:
        body = (where or backup.LogFilter()).to_json()
        answer = await self._post_to_any("/log", body, timeout_s, ready=False)
        return [*map(backup.LoggedCommand.from_json, answer["entries"])]

    async def activate_versions(self, timeout_s: float | None = None) -> dict[str, int]:
        return dict((await self._post_to_any("/activate", {}, timeout_s))["versions"])

    async def begin_switch(self, label: str, timeout_s: float | None = None) -> int:
        answer = await self._on_any_member(
            lambda endpoint, left_s: self._post(
                endpoint, "/switch", {"label": label}, left_s, errors.OutcomeUnknown
            ),
            timeout_s,
            ready=False,
        )
        return int(answer["index"])

    async def abort_switch(self, timeout_s: float | None = None) -> str:
        answer = await self._post_to_any("/switch/abort", {}, timeout_s, ready=False)
        return str(answer["label"])

    async def skip_entry(self, index: int) -> None:
        requests = [self._post(each, "/skip", {"index": index}, None) for each in self._endpoints]
        answers = await asyncio.gather(*requests, return_exceptions=True)
        if all(isinstance(each, BaseException) for each in answers):
            for answer in answers:
                if isinstance(answer, errors.PermissionDenied):
                    raise answer
            is_refused = any(isinstance(each, BadRequest) for each in answers)
            if not is_refused:
                await self._statuses()  # its error tells a refusal from a member that is down
            kind = errors.InvalidCommand if is_refused else errors.ReadFailed
            raise kind("; ".join(dict.fromkeys(map(str, answers))))

    async def transfer_leadership(
        self, target: str | None = None, timeout_s: float | None = None
    ) -> str:
        return str((await self._post_to_any("/leader", {"target": target}, timeout_s))["leader"])

    async def correct_time(self, timeout_s: float | None = None) -> float:
        return float((await self._post_to_any("/correct-time", {}, timeout_s))["step_s"])

    async def list_members(self) -> tuple[Member, ...]:
        statuses = await Retry(self._timeout_s).run(lambda _: self._statuses())
        newest = max(statuses, key=lambda each: int(each["commit_index"]))
        return tuple(
            Member(each["id"], each["address"], each["learner"], decode_result(each["context"]))
            for each in newest["members"]
        )

    async def change_membership(
        self, changes: Sequence[MemberChange], timeout_s: float = CHANGE_TIMEOUT_S
    ) -> None:
        """Apply several membership changes atomically; see ``Node.change_membership``.

        Raises:
            ProposalDropped: nothing was changed; its subclasses name the reason.
            OutcomeUnknown: the change may have been made, or may be made later.
            BadRequest: the change was rejected; the message says why.
        """
        try:
            await self._try_changes(changes, timeout_s)
        except (errors.ChangeRefused, errors.Unsupported) as error:
            raise BadRequest(str(error)) from None

    async def _try_changes(self, changes: Sequence[MemberChange], timeout_s: float) -> None:
        def change(endpoint: str, left_s: float) -> Awaitable[Answer]:
            body, left_s = encode_changes(changes), min(left_s, TIMEOUT_S_MAX)
            return self._post(endpoint, "/members", body, left_s, lost=errors.OutcomeUnknown)

        try:
            await self._on_any_member(change, timeout_s, ready=False)
        except errors.ReadFailed as error:
            raise errors.NotLeader(None, str(error)) from None

    async def _wait_for_members(self) -> Collection[str]:
        statuses = await self._on_any_member(lambda *_: self._statuses(), None, ready=True)
        return [status["name"] for status in statuses]

    async def _statuses(self) -> list[Answer]:
        """Return the status of each member that answers, at least one."""
        found = (await self.status()).values()
        if statuses := [status for status in found if "error" not in status]:
            return statuses
        raise errors.ReadFailed(f"no member answers: {'; '.join(each['error'] for each in found)}")

    async def _endpoint_of(self, member: str | None) -> str:
        if member is None:
            if len(self._endpoints) > 1:
                raise errors.ConfigError("name the member: there are several endpoints")
            return self._endpoints[0]
        for timeout_s in (None, _check_timeout_s(self._timeout_s)):  # it may be the slowest
            seen = []
            for endpoint, status in (await self.status(timeout_s)).items():
                if status.get("name") == member:
                    return endpoint
                seen.append(status.get("error") or f"{endpoint} is {status['name']!r}")
        raise errors.UnknownMember(f"no endpoint is the member {member!r}: {'; '.join(seen)}")

    async def _post_to_any(
        self, path: str, body: Answer, timeout_s: float | None, *, ready: bool = True
    ) -> Answer:
        return await self._on_any_member(
            lambda endpoint, left_s: self._post(endpoint, path, body, left_s),
            timeout_s,
            ready=ready,
        )

    async def _on_any_member[T](
        self,
        call: Callable[[str, float], Awaitable[T]],
        timeout_s: float | None,
        *,
        ready: bool,
        despite: Collection[Code] = (),
    ) -> T:
        """Call the ready members, or all that answer, until one succeeds; healthy ones first.

        A member with one of the problems ``despite`` need not be ready. Nor need a member whose
        state differs: all members may be in that condition, and each rejects what it must not do.
        """
        began_s, timeout_s = time.monotonic(), timeout_s or self._timeout_s
        ends_s = began_s + timeout_s
        is_repeated = False
        while True:
            reasons: list[str] = []
            # The longer the near members have failed, the longer it waits for the distant ones.
            spent_s = time.monotonic() - began_s
            check_s = max(CHECK_TIMEOUT_S, min(timeout_s / 4 + spent_s, timeout_s - spent_s))
            answers = await self._ask_all(
                "/health", "serving", check_s, PATIENCE_S + spent_s, closes=is_repeated
            )
            is_repeated = True
            found = {endpoint: _health_of(answer) for endpoint, answer in answers.items()}
            for endpoint in sorted(found, key=lambda at: (not found[at], not found[at].ready)):
                codes = {Problem.of(text).code for text in found[endpoint].problems}
                is_usable = found[endpoint].ready or bool(codes & {*despite, Code.STATE_DIFFERS})
                if "error" in answers[endpoint] or (ready and not is_usable):
                    reasons += found[endpoint].problems[:1]
                    continue
                try:
                    return await call(endpoint, max(1.0, ends_s - time.monotonic()))
                except _OF_ONE_MEMBER as error:
                    reasons.append(str(error))
            if time.monotonic() >= ends_s:
                raise errors.ReadFailed(f"no member is ready: {'; '.join(dict.fromkeys(reasons))}")
            await asyncio.sleep(RETRY_S)

    async def _ask_all(
        self,
        path: str,
        expected: str,
        timeout_s: float | None,
        patience_s: float = math.inf,
        *,
        closes: bool = False,
    ) -> dict[str, Answer]:
        """Return each endpoint's answer, which has the field ``expected`` or else ``error``.

        Args:
            timeout_s: see ``status``.
            patience_s: see ``survey``.
            closes: end the connections, so that a load balancer or a name leads to another member.
        """
        headers = {"Connection": "close"} if closes else {}
        http = self._http
        import httpx  # ``_http`` has named the extra if it is missing

        if timeout_s is None:
            timeout_s, patience_s = _check_timeout_s(self._timeout_s), PATIENCE_S

        async def ask(endpoint: str) -> Answer:
            if http.is_closed:  # before this task began
                raise errors.Stopped("the client was closed")
            began_s = time.monotonic()
            try:
                response = await http.get(endpoint + path, headers=headers, timeout=timeout_s)
            except (httpx.HTTPError, ssl.SSLError) as error:
                return (await self._diagnose(endpoint, error, began_s)).answer(endpoint)
            answer = _json_of(response)
            if expected in answer:
                return answer
            # A server error is from a member that starts, or from an HTTP proxy without members.
            reason = Reason.UNREACHABLE if response.is_server_error else Reason.REFUSED
            return {"error": str(_error_of(endpoint, response)), "reason": reason.value}

        return await survey(ask, self._endpoints, patience_s)

    async def _post(
        self,
        endpoint: str,
        path: str,
        body: dict[str, Any],
        timeout_s: float | None,
        lost: type[errors.ConsensusError] = errors.ReadFailed,
    ) -> Answer:
        """Return a successful answer; raise ``lost`` if the request was sent, but not answered."""
        body = {**body, "timeout_s": timeout_s or self._timeout_s}
        timeout = _timeouts(body["timeout_s"], body["timeout_s"] + 2 * CHECK_TIMEOUT_S)
        with _unreachable(endpoint, lost):
            response = await self._http.post(endpoint + path, json=body, timeout=timeout)
        answer = _json_of(response)
        if response.is_server_error and "outcome" not in answer:  # from an HTTP proxy
            raise lost(f"{endpoint} answered with status {response.status_code}")
        if not response.is_success or "outcome" not in answer:
            raise _error_of(endpoint, response)
        return answer


def _health_of(answer: Answer) -> Health:
    if "error" in answer:
        problem = Problem(Code.MEMBER_UNREACHABLE, answer["error"], severity=Severity.ERROR)
        return Health(False, False, (problem,))
    return Health(answer["live"], answer["ready"], problems_in(answer), answer["serving"])


def _check_timeout_s(operation_s: float) -> float:
    """Return the part of an operation's timeout that a connection or a check may take."""
    return max(CHECK_TIMEOUT_S, operation_s / 4)


def _timeouts(operation_s: float, response_s: float) -> tuple[float, float, float, float]:
    """Return httpx's timeouts to connect, read, write, and get a pooled connection."""
    return _check_timeout_s(operation_s), response_s, response_s, response_s


@contextlib.contextmanager
def _unreachable(
    endpoint: str, lost: type[errors.ConsensusError] = errors.ReadFailed
) -> Iterator[None]:
    with needs_extra("client"):
        import httpx

    try:
        yield
    except (httpx.HTTPError, ssl.SSLError) as error:
        is_unsent = isinstance(error, httpx.ConnectError | httpx.ConnectTimeout)
        kind = errors.ReadFailed if is_unsent else lost
        failure = explain(classify(error), endpoint)
        text = f"{endpoint} {failure.text}"
        if failure is TIMEOUT and isinstance(error, httpx.ReadTimeout | httpx.WriteTimeout):
            size = int(error.request.headers.get("Content-Length", 0))
            text += upload_advice(size, "the timeout (--timeout)")
        raise kind(text) from None


def _json_of(response: httpx.Response) -> dict[str, Any]:
    try:
        return dict(response.json())
    except ValueError, TypeError:
        return {}


def _answers_like_etcd(response: httpx.Response) -> bool:
    if response.status_code == HTTPStatus.NOT_FOUND:
        return response.content.startswith((b"404 page not found", b"this port serves gRPC only"))
    return _json_of(response).get("health") in ("true", "false")


def _error_of(endpoint: str, response: httpx.Response) -> errors.ConsensusError:
    if _answers_like_etcd(response):
        return errors.Unsupported(
            f"{endpoint} is not a client port of the library. It answers like kvstore or etcd: use "
            f"`kvctl --endpoints {shlex.quote(endpoint)} endpoint status`"
        )
    answer = _json_of(response)
    if response.is_server_error and "outcome" not in answer:
        return errors.ReadFailed(f"{endpoint} answered with status {response.status_code}")
    if response.status_code == HTTPStatus.NOT_FOUND or "outcome" not in answer:
        return errors.Unsupported(
            f"{endpoint} has no route {response.url.path}: it is not a client port, or runs an "
            "older release"
        )
    kind = vars(errors).get(str(answer.get("error")))
    if isinstance(kind, type) and issubclass(kind, _REFUSALS):
        return kind(answer.get("message"))
    return decode_error(answer)
