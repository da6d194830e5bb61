#!/usr/bin/env bash
# A write with if_equal returns an empty generation if the condition has failed, and one expects that it has then
# written nothing. But if the response to a successful write is lost, TensorStore repeats the request, gets 412 because
# of its own write, and reports a mismatch instead of an unknown outcome. A loop that starts over after a mismatch
# therefore applies its change twice.
#
# Seen with TensorStore 0.1.87: "one increment gives 1; with a lost response, 2"
# Exits 0 while that is so. Needs python3 with venv, and a package index.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet tensorstore==0.1.87
AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret "$dir/venv/bin/python" - <<'PY'
import sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
import tensorstore

class Store(BaseHTTPRequestHandler):
    """Has one object, whose ETag is its content, and can lose the response to its next write."""
    protocol_version = "HTTP/1.1"
    value = b"0"
    loses_next = False

    def etag(self):
        return f'"{Store.value.decode()}"'

    def respond(self, status, body=b""):
        self.send_response(status)
        self.send_header("ETag", self.etag())
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def matches(self):
        return self.headers.get("If-Match", self.etag()) == self.etag()

    def do_GET(self):
        self.respond(200, Store.value) if self.matches() else self.respond(412)

    do_HEAD = do_GET

    def do_PUT(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if not self.matches():
            return self.respond(412)
        Store.value = body
        self.close_connection, Store.loses_next = Store.loses_next, False
        if not self.close_connection:
            self.respond(200)

    def log_message(self, *args):
        pass

server = ThreadingHTTPServer(("127.0.0.1", 0), Store)
threading.Thread(target=server.serve_forever, daemon=True).start()
store = tensorstore.KvStore.open({"driver": "s3", "bucket": "bucket", "aws_region": "us-east-1", "use_conditional_write": True,
                                  "endpoint": f"http://127.0.0.1:{server.server_port}"}).result()

def increment(loses):
    Store.value, Store.loses_next = b"0", loses
    while True:
        old = store.read("counter").result()
        if store.write("counter", b"%d" % (int(old.value) + 1), if_equal=old.stamp.generation).result().generation:
            return Store.value.decode()

seen = f"one increment gives {increment(False)}; with a lost response, {increment(True)}"
print(seen)
sys.exit(0 if seen == "one increment gives 1; with a lost response, 2" else 1)
PY
