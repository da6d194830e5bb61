#!/usr/bin/env bash
# If a connection breaks in the middle of a download, one expects "s5cmd cat" to resume it or to fail. It requests the
# object again, but prints only the bytes that had arrived before the break, and exits with 0 and without a message.
#
# Seen with s5cmd 2.3.0: "intact: 100000 bytes, exit 0; broken once: 50000 bytes, exit 0"
# Exits 0 while that is so. Needs python3, micromamba, and conda-forge.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
micromamba create --quiet --yes --prefix "$dir/env" -c conda-forge s5cmd=2.3.0
python3 - "$dir/env/bin/s5cmd" <<'PY'
import os, subprocess, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

CONTENT = os.urandom(100000)

class Store(BaseHTTPRequestHandler):
    """Has one object, and can close the connection halfway through its next download."""
    protocol_version = "HTTP/1.1"
    breaks_next = False

    def do_HEAD(self):
        is_ranged = "Range" in self.headers  # s5cmd's first part covers the whole object
        self.send_response(206 if is_ranged else 200)
        if is_ranged:
            self.send_header("Content-Range", f"bytes 0-{len(CONTENT) - 1}/{len(CONTENT)}")
        self.send_header("Content-Length", str(len(CONTENT)))
        self.send_header("ETag", '"0"')
        self.end_headers()

    def do_GET(self):
        self.do_HEAD()
        self.close_connection, Store.breaks_next = Store.breaks_next, False
        self.wfile.write(CONTENT[:len(CONTENT) // 2] if self.close_connection else CONTENT)

    def log_message(self, *args):
        pass

server = ThreadingHTTPServer(("127.0.0.1", 0), Store)
threading.Thread(target=server.serve_forever, daemon=True).start()

def cat(breaks):
    Store.breaks_next = breaks
    env = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_REGION": "us-east-1"}
    done = subprocess.run([sys.argv[1], "--endpoint-url", f"http://127.0.0.1:{server.server_port}", "cat", "s3://bucket/a"],
                          env=env, capture_output=True)
    return f"{len(done.stdout)} bytes, exit {done.returncode}{done.stderr.decode()}"

seen = f"intact: {cat(False)}; broken once: {cat(True)}"
print(seen)
sys.exit(0 if seen == "intact: 100000 bytes, exit 0; broken once: 50000 bytes, exit 0" else 1)
PY
