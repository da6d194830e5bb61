package cli

import (
	"os"
	"path/filepath"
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
	if text := s.run("granary key info app --json"); strings.Contains(text, "enable_object_lock") {
		t.Errorf("the key may enable object lock, although no variable allows that:\n%s", text)
	}
	if strings.Contains(server.output(), "a-secret-of-some-length") {
		t.Errorf("the log contains the secret:\n%s", server.output())
	}
}

// A first start serves nothing until its file is correct, and then serves exactly what that file declares.
func TestFirstStartWithFile(t *testing.T) {
	const file = `
[keys.worker]
secret_env = "WORKER_SECRET"
[webhooks.PRIMARY]
url = "http://127.0.0.1:1/hook"
buckets = ["logs"]
[buckets.logs]
owner = "initial"
read = ["worker"]
write = ["worker"]
notify = [{ webhook = "PRIMARY" }]
`
	s := newSandbox(t)
	s.at = "data"
	s.env = append(s.env, "WORKER_SECRET=12345678")
	start := func(text string) *process {
		writeFiles(t, s.dir, map[string]string{"init.toml": text})
		return s.start("exec granary server", "GRANARY_INIT=single-node", "GRANARY_INIT_KEY_ID=app",
			"GRANARY_INIT_SECRET=password", "GRANARY_INIT_BUCKET=files, logs", "GRANARY_INIT_ENABLE_OBJECT_LOCK=true",
			"GRANARY_INIT_APPLY_FILE=init.toml", "GRANARY_NODE_CAPACITY=2G", "GRANARY_PEERS_LISTEN=127.0.0.1:0",
			"GRANARY_S3_LISTEN=127.0.0.1:0", "GRANARY_ADMIN_URL=http://127.0.0.1:1") // the file must not go there
	}
	expectFailure := func(p *process, want string) {
		t.Helper()
		if code, text := p.awaitExit(); code == 0 || !strings.Contains(text, want) {
			t.Fatalf("exit %d, want a failure with %q:\n%s", code, want, text)
		}
	}

	expectFailure(start(file+"versionning = true"), "unknown setting buckets.logs.versionning")
	if _, err := os.Stat(filepath.Join(s.dir, s.at)); err == nil {
		t.Error("a misspelled setting has left a data directory")
	}

	// Only the node finds this mistake, after it has made the bucket public.
	expectFailure(start(strings.Replace(file, `["logs"]`, `["log"]`, 1)+"public = [{}]\n[keys.old]\n[users.old]"),
		"no such webhook")
	expectFailure(start(file), "user/old, the setting buckets.logs.public\n")
	const corrected = file + "public = []\n[keys.old]\n[users.old]"
	s.nodes[s.at] = start(corrected)
	s.nodes[s.at].awaitOutput("is running in")

	url := s.find(`S3 +(\S+), `, "granary status")
	putAndGet(t, url, "app", "password", "files")
	putAndGet(t, url, "worker", "12345678", "logs")
	s.find(`"enable_object_lock": true`, "granary key info app --json")
	s.find("No changes", "exec granary apply -f init.toml")

	// Neither apply nor a later start brings back a secret that has been rotated.
	s.run("granary key rotate worker --overlap 0s")
	s.stopNode(s.at)
	start(corrected).awaitOutput("is running in")
	expectFailure(s.start("exec granary apply --yes -f init.toml"), "exists with another secret")
}
