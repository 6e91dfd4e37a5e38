"""Explains obstore's errors without quoting them.

obstore's messages can contain a signed URL, or a response that repeats the request's token. Most of
its errors also share one class, and have no fields. So an explanation consists only of fixed
phrases, status and error codes, and the names of environment variables.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from typing import Final

_PREFIXES: Final = {"s3": "AWS", "gs": "GOOGLE", "az": "AZURE"}
_ENDPOINT_VARIABLE: Final = re.compile(r"[A-Z]+_((STORAGE_)?ENDPOINT(_URL(_S3)?)?|BASE_URL)")

_TRUE: Final = ("1", "true", "on", "yes", "y")

_SAFE_DETAILS: Final = re.compile(
    r"(?<=status code: )\d{3}( [A-Z][a-z]+)*|(?<=<Code>)[A-Za-z][A-Za-z0-9.]{0,49}(?=</Code>)"
    r"|Connection refused|Connection reset|Network is unreachable|No route to host|dns error"
    r"|No such file or directory|Permission denied|Too many open files"
)
_CAUSES: Final = {
    "latest/api/token|/meta-data/|computeMetadata|api-version=2019-08-01": (
        "no key is set, and the host's metadata service has not provided one"
    ),
    "MissingAccessKeyId": "AWS_ACCESS_KEY_ID is not set",
    "MissingSecretAccessKey": "AWS_SECRET_ACCESS_KEY is not set",
    "MissingAccount": "AZURE_STORAGE_ACCOUNT_NAME is not set",
    "Invalid Access Key": "AZURE_STORAGE_ACCOUNT_KEY is not valid Base64",
    "MissingSasComponent|DecodeSasKey": "the SAS token is malformed. Copy its whole query string",
    "OpenCredentials": "the service account's key file cannot be read",
    "DecodeCredentials|ReadPem": "the service account's key is not valid",
    "BareRedirect|region.{0,40} is wrong": "the bucket is in another region. Set AWS_REGION",
    "BadScheme": "the endpoint has no TLS. Use https://, or set {}_ALLOW_HTTP=true",
    "InvalidContentType,": "the store has no TLS. Use http://, and set {}_ALLOW_HTTP=true",
    "HTTP request .{0,12}to (an )?HTTPS": "the store requires TLS. Use https://",
    "TunnelUnsuccessful|ProxyAuthRequired|status code: 407": (
        "a proxy has rejected the request. Check HTTPS_PROXY, HTTP_PROXY and NO_PROXY"
    ),
    "MissingEtag|MissingLastModified|Invalid(List|Multipart)Response": (
        "the response is not from a store, and may be a login page. Check the endpoint and proxy"
    ),
    r"performing DELETE [\s\S]*status code: 403": (
        "a part has failed. To see why, allow the key to abort uploads (s3:AbortMultipartUpload)"
    ),
    "CaUsedAsEndEntity": "the store's certificate is marked as a CA. Issue one with CA:FALSE",
    "UnknownIssuer|No CA certificates": (
        "the store's certificate is not trusted. Set SSL_CERT_FILE to its CA's file"
    ),
    "NotValidForName": "the store's certificate is for another host name",
    r"InvalidCertificate\(\s*Expired": "the store's certificate has expired",
    "InvalidCertificate": "the store's certificate is not valid",
    "InvalidUri|InvalidPort|UnableToParseUrl": "the endpoint or the region is malformed",
    "InvalidHeaderValue": "a key, a token or the region contains an invalid character",
    "as boolean": "a setting such as {}_ALLOW_HTTP is neither true nor false",
    "as Duration": "a duration needs a unit, as in {}_TIMEOUT=10m",
    r"\bConnect,[\s\S]*TimedOut": "the connection timed out. Check the endpoint and the firewall",
    "TimedOut": "a request timed out. On a slow link, set {}_TIMEOUT=10m",
}
"""Patterns in obstore's messages, and what they mean. The first match counts."""


def explain(error: BaseException, scheme: str) -> str:
    """Return the cause of an error, for a store with this URL scheme."""
    if isinstance(error, OSError) and error.strerror:  # of the local file
        return error.strerror
    prefix, text = _PREFIXES[scheme], str(error)
    causes = [cause.format(prefix) for each, cause in _CAUSES.items() if re.search(each, text)]
    found = [*_details(error), *([*_malformed_variables(prefix)] or causes[:1])]
    return ", ".join(found) or type(error).__name__


def doubled_bucket(scheme: str, bucket: str, key: str) -> str:
    """Return advice if the endpoint already names the bucket, which obstore appends; otherwise "".

    Uploads then succeed, but into another folder, and listings fail. Correcting the endpoint here
    would hide the backups that are already there.
    """
    is_in_endpoint = os.environ.get("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "").lower() in _TRUE
    if scheme != "s3" or is_in_endpoint:
        return ""
    specific = "AWS_ENDPOINT_URL_S3"  # it overrides the others
    for name in [specific] if specific in os.environ else ["AWS_ENDPOINT_URL", "AWS_ENDPOINT"]:
        if re.fullmatch(rf"\w+://[^/]+/{re.escape(bucket)}/?", os.environ.get(name, "")):
            url = f"s3://{bucket}/{bucket}/{key}".removesuffix("/")
            return (
                f"{name} ends with the bucket's name. Remove that name. Backups that were "
                f"uploaded with it are in {url}"
            )
    return ""


def is_rejection(error: Exception) -> bool:
    """Return whether the store has responded with a status from 400 to 499."""
    return any(each.startswith("4") for each in _details(error))


def is_unsupported(error: Exception) -> bool:
    """Return whether the store has responded as it would to a header that it does not support."""
    return any(each.startswith(("400", "501")) for each in _details(error))


def _details(error: BaseException) -> list[str]:
    return [*dict.fromkeys(match[0] for match in _SAFE_DETAILS.finditer(str(error)))]


def _malformed_variables(prefix: str) -> Iterator[str]:
    """Yield the mistakes that obstore passes on unchecked, and that cause misleading errors."""
    for name, value in sorted(os.environ.items()):
        if not name.startswith(f"{prefix}_") or value.startswith("{"):  # JSON allows white space
            continue
        if value != value.strip():
            yield f"{name} has white space around its value"
        elif _ENDPOINT_VARIABLE.fullmatch(name) and not re.match("(?i)https?://", value):
            yield f"{name} must start with https:// or http://"
