package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestBackup: after all nodes of a cluster were lost, its backup founds another one, in which the access keys
// work and the buckets are there. The same command goes on with it.
func TestBackup(t *testing.T) {
	const word = "correct horse\n"
	dir := t.TempDir()
	node := func(data string, args ...string) *process {
		return runWith(t, dir, word, append([]string{"init", "--zone", "z", "--data", data, "--s3-listen",
			"127.0.0.1:0", "--peers-listen", "127.0.0.1:0"}, args...)...)
	}
	first := node("a", "--replicas", "1")
	first.await("This process is the node")
	awaitReady(t, dir, "a")
	ok := func(want string, args ...string) []string {
		t.Helper()
		code, text := runWith(t, dir, word, args...).exit()
		found := regexp.MustCompile(want).FindStringSubmatch(text)
		if code != 0 || found == nil {
			t.Fatalf("%q: exit %d: %s; want %s", args, code, text, want)
		}
		return found
	}
	key := ok(`key id   (\S+)\nsecret   (\S+)`, "key", "create", "ci", "--data", "a")
	ok("", "bucket", "create", "photos", "--owner", key[1], "--data", "a")
	ok("contains 1 access key and 1 bucket", "backup", "file", "--data", "a")
	raw, err := os.ReadFile(filepath.Join(dir, "file"))
	if err != nil || strings.Contains(string(raw), key[1]) {
		t.Errorf("the backup shows a key, or: %v", err)
	}
	first.cmd.Process.Kill()
	first.exit()

	second := node("b", "--from", "file")
	second.await("Restored 1 access key and 1 bucket, without objects")
	second.await("This process is the node")
	putAndGet(t, awaitReady(t, dir, "b"), key[1], key[2], "photos")
	ok("Restored .*, without objects", "init", "--from", "file", "--data", "b", "--zone", "z")
	if code, text := runWith(t, dir, "another horse\n", "init", "--from", "file", "--data", "c", "--zone",
		"z").exit(); code != ExitFailed || !strings.Contains(text, "wrong key") {
		t.Errorf("another passphrase: exit %d: %s", code, text)
	}
}
