"""Worker processes, which serve the connections of the client port (``--workers``).

The *main process* owns the log and the store. It accepts connections and passes each to a worker
(``pool``). The worker handles TLS, HTTP/2 and HTTP/1.1, and forwards the requests (``relay``) in
batches (``channel``) to the application in the main process (``dispatch``).
"""
