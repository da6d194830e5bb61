package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestBackupRestoresIntoNewCluster checks that a file recreates the access keys and buckets in a new
// cluster after all nodes are lost, and that the finished cluster refuses a second restore.
func TestBackupRestoresIntoNewCluster(t *testing.T) {
	const word = "correct horse\n"
	dir := t.TempDir()
	node := func(data string, args ...string) *process {
		return startGranaryWithInput(t, dir, word, append([]string{"init", "--zone", "z", "--data", data, "--s3-listen",
			"127.0.0.1:0", "--peers-listen", "127.0.0.1:0"}, args...)...)
	}
	first := node("a", "--replicas", "1")
	first.awaitOutput("This process is the node")
	awaitReady(t, dir, "a")
	ok := func(want string, args ...string) []string {
		t.Helper()
		code, text := startGranaryWithInput(t, dir, word, args...).awaitExit()
		found := regexp.MustCompile(want).FindStringSubmatch(text)
		if code != 0 || found == nil {
			t.Fatalf("%q: exit %d: %s; want %s", args, code, text, want)
		}
		return found
	}
	key := ok(`key id   (\S+)\nsecret   (\S+)`, "key", "create", "ci", "--data", "a")
	ok("", "bucket", "create", "photos", "--owner", key[1], "--data", "a")
	ok("contains 1 access key and 1 bucket", "backup", "save-settings", "file", "--data", "a")
	raw, err := os.ReadFile(filepath.Join(dir, "file"))
	if err != nil || strings.Contains(string(raw), key[1]) {
		t.Errorf("the backup shows a key, or: %v", err)
	}
	first.cmd.Process.Kill()
	first.awaitExit()

	second := node("b", "--from", "file")
	second.awaitOutput("Restored 1 access key and 1 bucket, without objects")
	second.awaitOutput("This process is the node")
	putAndGet(t, awaitReady(t, dir, "b"), key[1], key[2], "photos")
	if code, text := startGranaryWithInput(t, dir, word, "init", "--from", "file", "--data", "b", "--zone",
		"z").awaitExit(); code != ExitFailed || !strings.Contains(text, "already belongs to a cluster") {
		t.Errorf("a second restore: exit %d: %s", code, text)
	}
	if code, text := startGranaryWithInput(t, dir, "another horse\n", "init", "--from", "file", "--data", "c", "--zone",
		"z").awaitExit(); code != ExitFailed || !strings.Contains(text, "wrong key") {
		t.Errorf("another passphrase: exit %d: %s", code, text)
	}
}
