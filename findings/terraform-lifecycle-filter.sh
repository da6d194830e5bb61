#!/usr/bin/env bash
# A lifecycle rule that Terraform's AWS provider is given with "filter { and { tags = ... } }" has no condition on the
# size, and one expects a filter with the tags alone. The provider also sends ObjectSizeGreaterThan 0 and an empty
# Prefix. The rule therefore never expires empty objects, although the configuration does not say so.
#
# Seen with Terraform 1.15.5 and the provider 6.46.0: "And has: ObjectSizeGreaterThan=0 Prefix= Tag= Tag="
# Exits 0 while that is so. Needs python3, micromamba and conda-forge.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge \
	terraform=1.15.5 terraform-provider-aws=6.46.0 >/dev/null
cat > main.tf <<'TF'
provider "aws" {
  s3_use_path_style           = true
  skip_credentials_validation = true
  skip_requesting_account_id  = true
}
resource "aws_s3_bucket_lifecycle_configuration" "rules" {
  bucket = "bucket"
  rule {
    id     = "tags"
    status = "Enabled"
    filter {
      and { tags = { kind = "scratch", team = "ops" } }
    }
    expiration { days = 1 }
  }
}
TF
python3 - <<'PY'
import os, subprocess, sys, threading, xml.etree.ElementTree as xml
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

documents = []

class Store(BaseHTTPRequestHandler):
    """Records the configuration and refuses it, so that the provider does not wait for it."""

    def do_PUT(self):
        documents.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_error(403)

    def log_message(self, *args):
        pass

server = ThreadingHTTPServer(("127.0.0.1", 0), Store)
threading.Thread(target=server.serve_forever, daemon=True).start()
env = dict(os.environ, AWS_ENDPOINT_URL=f"http://127.0.0.1:{server.server_port}", AWS_REGION="us-east-1",
           AWS_ACCESS_KEY_ID="key", AWS_SECRET_ACCESS_KEY="secret", CHECKPOINT_DISABLE="1")
subprocess.run(["env/bin/terraform", "init", "-plugin-dir=env/plugins"], env=env, capture_output=True, check=True)
subprocess.run(["env/bin/terraform", "apply", "-auto-approve"], env=env, capture_output=True)
criteria = xml.fromstring(documents[0]).find(".//{*}And")
seen = "And has: " + " ".join(sorted(e.tag.split("}")[-1] + "=" + (e.text or "") for e in criteria))
print(seen)
sys.exit(0 if seen == "And has: ObjectSizeGreaterThan=0 Prefix= Tag= Tag=" else 1)
PY
