"""A mock of the rules of Amazon S3 and other stores that SeaweedFS does not have.

The bucket's name selects the rule. It also stands in for a metadata service that has no key, and
for a proxy that requires a login.
"""

import contextlib
import http.client
import http.server
import ssl
import threading


class Handler(http.server.BaseHTTPRequestHandler):
    def respond(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        bucket = self.path.split("/")[1]
        has_checksum = "x-amz-checksum-sha256" in self.headers
        if bucket == "slow" and self.command == "PUT":
            self.rfile.read()  # until the client gives up
            return None
        if bucket == "login":  # a page that answers everything
            return self.answer(200, b"<html>Log in</html>", has_tag=False)
        if bucket == "full":
            return self.answer(409, b"<Error><Code>XMinio.S3Quota</Code></Error>")
        statuses = {
            "proxied": 407,
            "strict": 403 if has_checksum else 200,
            "locked-denied": 403 if has_checksum else 400,
            "bucket": 200,
            "elsewhere": 301,  # in another region
            "locked": 200 if has_checksum else 400,
            "plain": 501 if has_checksum else 200,
        }
        return self.answer(statuses.get(bucket, 404) if self.command == "PUT" else 404)

    do_GET = do_HEAD = do_PUT = do_POST = respond

    def do_CONNECT(self):
        self.answer(407)

    def answer(self, status, body=b"", has_tag=True):
        self.send_response(status)
        if has_tag:
            self.send_header("ETag", '"1"')
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *_):
        pass


def relay_without_parts(port, store):
    """Pass requests on to a real store, but fail each part of a multipart upload."""

    class Relay(Handler):
        def respond(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if "partNumber=" in self.path:
                return self.answer(503)
            with contextlib.closing(http.client.HTTPConnection(store, timeout=60)) as connection:
                connection.request(self.command, self.path, body, dict(self.headers))
                response = connection.getresponse()
                return self.answer(response.status, response.read())

        do_HEAD = do_PUT = do_POST = do_DELETE = respond

    return mock_store(port, handler=Relay)


@contextlib.contextmanager
def mock_store(port, certificate=None, handler=Handler):
    with http.server.ThreadingHTTPServer(("127.0.0.1", port), handler) as server:
        if certificate:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(*certificate)
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            yield
        finally:
            server.shutdown()
