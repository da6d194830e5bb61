package cli

import (
	"strings"
	"testing"
)

// A server with the variables of a container needs no further command, and tells clients its published address.
func TestUnattendedServer(t *testing.T) {
	s := newSandbox(t)
	s.at = "data"
	server := s.start("exec granary server", "GRANARY_IN_CONTAINER=true", "GRANARY_INIT=single-node",
		"GRANARY_INIT_KEY_ID=app", "GRANARY_INIT_SECRET=a-secret-of-some-length", "GRANARY_INIT_BUCKET=files",
		"GRANARY_NODE_CAPACITY=2G", "GRANARY_PEERS_LISTEN=127.0.0.1:0", "GRANARY_S3_LISTEN=127.0.0.1:0",
		"GRANARY_ADMIN_S3_URL=http://published.example:3910")
	server.awaitOutput("is running in .* S3 at http://published.example:3910\n")
	server.awaitOutput("which a published port does not reach")

	putAndGet(t, s.find(`S3 +(\S+), region`, "granary status"), "app", "a-secret-of-some-length", "files")
	s.find(`AWS_ENDPOINT_URL='http://published.example:3910'`, "granary env --key app")
	if strings.Contains(server.output(), "a-secret-of-some-length") {
		t.Errorf("the log contains the secret:\n%s", server.output())
	}
}
