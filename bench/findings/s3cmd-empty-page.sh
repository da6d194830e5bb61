#!/usr/bin/env bash
# A page of ListObjects may hold fewer keys than requested. If it holds none, but has IsTruncated and NextMarker,
# one expects a client to continue at the marker, as boto3, rclone and minio-go do. s3cmd ends the listing there,
# and reports success without the remaining keys.
#
# Seen with s3cmd 2.4.0: "after a page with a key: listed, after an empty page: omitted"
# Exits 0 while that is so. Needs python3 with pip, and a package index.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
python3 -m pip install --quiet --target "$dir" s3cmd==2.4.0
PYTHONPATH="$dir" python3 - "$dir/bin/s3cmd" <<'PY'
import subprocess, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

def entry(key):
    return f'<Contents><Key>{key}</Key><LastModified>2026-01-01T00:00:00.000Z</LastModified><ETag>"0"</ETag><Size>1</Size></Contents>'

class Store(BaseHTTPRequestHandler):
    """Has two pages, with the key z on the second."""
    protocol_version = "HTTP/1.1"
    first = ""

    def do_GET(self):
        page = "<IsTruncated>true</IsTruncated><NextMarker>m</NextMarker>" + self.first
        if "marker=m" in self.path:
            page = "<IsTruncated>false</IsTruncated>" + entry("z")
        body = f"<ListBucketResult>{page}</ListBucketResult>".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        pass

server = ThreadingHTTPServer(("127.0.0.1", 0), Store)
threading.Thread(target=server.serve_forever, daemon=True).start()
host = f"127.0.0.1:{server.server_port}"

def last_key(first):
    Store.first = first
    out = subprocess.check_output([sys.executable, sys.argv[1], "-c", "/dev/null", "--no-ssl", "--host", host, "--host-bucket", host,
                                   "--access_key", "key", "--secret_key", "secret", "--region", "us-east-1", "ls", "s3://bucket"], text=True)
    return "listed" if "s3://bucket/z" in out else "omitted"

seen = f"after a page with a key: {last_key(entry('m'))}, after an empty page: {last_key('')}"
print(seen)
sys.exit(0 if seen == "after a page with a key: listed, after an empty page: omitted" else 1)
PY
