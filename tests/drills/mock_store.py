"""A mock of the rules of Amazon S3 and other stores that SeaweedFS does not have.

The bucket's name selects the rule. It also stands in for a metadata service that has no key.
"""

import contextlib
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
            return
        statuses = {
            "bucket": 200,
            "elsewhere": 301,  # in another region
            "locked": 200 if has_checksum else 400,
            "plain": 501 if has_checksum else 200,
        }
        self.send_response(statuses.get(bucket, 404) if self.command == "PUT" else 404)
        self.send_header("ETag", '"1"')
        self.end_headers()

    do_GET = do_HEAD = do_PUT = respond

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def mock_store(port, certificate=None):
    with http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        if certificate:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(*certificate)
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            yield
        finally:
            server.shutdown()
