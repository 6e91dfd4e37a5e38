"""Users, roles and permissions."""

from __future__ import annotations

from kvstore.client import rpcs
from kvstore.client.connection import Connection
from kvstore.client.records import AuthStatus, Permission, PermissionType, Text, key_range
from kvstore.pb import authpb_pb2 as authpb
from kvstore.pb import etcdserverpb_pb2 as pb


class AuthCalls:
    """The calls of the Auth service. All raise the errors of ``Connection.call``.

    When authentication is enabled, these calls require the ``root`` role, except that users can
    read their own roles.

    >>> await client.role_add("reader")
    >>> await client.role_grant_permission("reader", PermissionType.READ, "/config/", prefix=True)
    >>> await client.user_add("ann", "secret")
    >>> await client.user_grant_role("ann", "reader")
    """

    connection: Connection

    async def auth_enable(self, *, timeout_s: float | None = None) -> None:
        """Enable authentication. The user ``root`` must exist and have the role ``root``."""
        request = pb.AuthEnableRequest()
        await self.connection.call(rpcs.AUTH_ENABLE, request, timeout_s=timeout_s)

    async def auth_disable(self, *, timeout_s: float | None = None) -> None:
        """Disable authentication."""
        request = pb.AuthDisableRequest()
        await self.connection.call(rpcs.AUTH_DISABLE, request, timeout_s=timeout_s)

    async def auth_status(self, *, timeout_s: float | None = None) -> AuthStatus:
        """Return whether authentication is enabled (etcd 3.5 and later)."""
        request = pb.AuthStatusRequest()
        answer = await self.connection.call(rpcs.AUTH_STATUS, request, timeout_s=timeout_s)
        return AuthStatus(answer.enabled, answer.authRevision)

    async def user_add(
        self, name: str, password: str | None, *, timeout_s: float | None = None
    ) -> None:
        """Add a user. A user without a password authenticates with a client certificate."""
        request = pb.AuthUserAddRequest(
            name=name,
            password=password or "",
            options=authpb.UserAddOptions(no_password=password is None),
        )
        await self.connection.call(rpcs.USER_ADD, request, timeout_s=timeout_s)

    async def user_delete(self, name: str, *, timeout_s: float | None = None) -> None:
        """Delete a user."""
        request = pb.AuthUserDeleteRequest(name=name)
        await self.connection.call(rpcs.USER_DELETE, request, timeout_s=timeout_s)

    async def user_change_password(
        self, name: str, password: str, *, timeout_s: float | None = None
    ) -> None:
        """Change a user's password, which invalidates tokens issued for the old password.

        After a change to an empty password, the user cannot log in with any password.
        """
        request = pb.AuthUserChangePasswordRequest(name=name, password=password)
        await self.connection.call(rpcs.USER_CHANGE_PASSWORD, request, timeout_s=timeout_s)

    async def user_get(self, name: str, *, timeout_s: float | None = None) -> tuple[str, ...]:
        """Return a user's roles."""
        request = pb.AuthUserGetRequest(name=name)
        answer = await self.connection.call(rpcs.USER_GET, request, timeout_s=timeout_s)
        return tuple(answer.roles)

    async def user_list(self, *, timeout_s: float | None = None) -> tuple[str, ...]:
        """Return the names of all users."""
        request = pb.AuthUserListRequest()
        answer = await self.connection.call(rpcs.USER_LIST, request, timeout_s=timeout_s)
        return tuple(answer.users)

    async def user_grant_role(
        self, name: str, role: str, *, timeout_s: float | None = None
    ) -> None:
        """Grant a role to a user."""
        request = pb.AuthUserGrantRoleRequest(user=name, role=role)
        await self.connection.call(rpcs.USER_GRANT_ROLE, request, timeout_s=timeout_s)

    async def user_revoke_role(
        self, name: str, role: str, *, timeout_s: float | None = None
    ) -> None:
        """Revoke a role from a user."""
        request = pb.AuthUserRevokeRoleRequest(name=name, role=role)
        await self.connection.call(rpcs.USER_REVOKE_ROLE, request, timeout_s=timeout_s)

    async def role_add(self, name: str, *, timeout_s: float | None = None) -> None:
        """Add a role without permissions."""
        request = pb.AuthRoleAddRequest(name=name)
        await self.connection.call(rpcs.ROLE_ADD, request, timeout_s=timeout_s)

    async def role_delete(self, name: str, *, timeout_s: float | None = None) -> None:
        """Delete a role and revoke it from its users."""
        request = pb.AuthRoleDeleteRequest(role=name)
        await self.connection.call(rpcs.ROLE_DELETE, request, timeout_s=timeout_s)

    async def role_get(
        self, name: str, *, timeout_s: float | None = None
    ) -> tuple[Permission, ...]:
        """Return a role's permissions."""
        request = pb.AuthRoleGetRequest(role=name)
        answer = await self.connection.call(rpcs.ROLE_GET, request, timeout_s=timeout_s)
        return tuple(Permission.of(each) for each in answer.perm)

    async def role_list(self, *, timeout_s: float | None = None) -> tuple[str, ...]:
        """Return the names of all roles."""
        request = pb.AuthRoleListRequest()
        answer = await self.connection.call(rpcs.ROLE_LIST, request, timeout_s=timeout_s)
        return tuple(answer.roles)

    async def role_grant_permission(
        self,
        name: str,
        type: PermissionType,
        key: Text,
        range_end: Text | None = None,
        *,
        prefix: bool = False,
        from_key: bool = False,
        timeout_s: float | None = None,
    ) -> None:
        """Grant a permission for ``key``, ``[key, range_end)``, a prefix, or all keys from ``key``.

        It replaces an existing permission for the same range.
        """
        start, end = key_range(key, range_end, prefix=prefix, from_key=from_key)
        permission = authpb.Permission(permType=type.value, key=start, range_end=end)
        request = pb.AuthRoleGrantPermissionRequest(name=name, perm=permission)
        await self.connection.call(rpcs.ROLE_GRANT_PERMISSION, request, timeout_s=timeout_s)

    async def role_revoke_permission(
        self,
        name: str,
        key: Text,
        range_end: Text | None = None,
        *,
        prefix: bool = False,
        from_key: bool = False,
        timeout_s: float | None = None,
    ) -> None:
        """Revoke the permission for exactly this range."""
        start, end = key_range(key, range_end, prefix=prefix, from_key=from_key)
        request = pb.AuthRoleRevokePermissionRequest(role=name, key=start, range_end=end)
        await self.connection.call(rpcs.ROLE_REVOKE_PERMISSION, request, timeout_s=timeout_s)
