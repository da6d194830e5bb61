package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestCheck checks that granary check rejects a running node, reports an intact stopped node as clean, and
// exits with 1 on corruption.
func TestCheck(t *testing.T) {
	dir := t.TempDir()
	server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0")
	server.awaitOutput(`eval "\$\(granary env\)"`)
	code, text := startGranary(t, dir, "check").awaitExit()
	if code != ExitFailed || !strings.Contains(text, "in use by process") {
		t.Errorf("check of a running node: exit %d: %s", code, text)
	}
	server.signal(syscall.SIGTERM)
	server.awaitExit()
	code, text = startGranary(t, dir, "check", "--blocks").awaitExit()
	if code != 0 || !strings.HasSuffix(text, "clean\n") {
		t.Errorf("check of a sound node: exit %d: %s", code, text)
	}
	if err := os.Remove(filepath.Join(dir, "granary-data", "node.key")); err != nil {
		t.Fatal(err)
	}
	code, text = startGranary(t, dir, "check").awaitExit()
	if code != ExitFailed || !strings.Contains(text, "error     ") || !strings.Contains(text, "1 error in") {
		t.Errorf("check of a node without its key: exit %d: %s", code, text)
	}
	code, text = startGranary(t, dir, "check", "--json").awaitExit()
	var report struct {
		Faulty int64
		Faults []string
		Rows   map[string]int64
	}
	if err := json.NewDecoder(strings.NewReader(text)).Decode(&report); err != nil || code != ExitFailed ||
		report.Faulty != 1 || len(report.Faults) != 1 || report.Rows["bucket"] != 1 {
		t.Errorf("as JSON: exit %d, %v: %s", code, err, text)
	}
}

// TestRestoreListsSnapshots checks that granary snapshot lists a stopped node's snapshots and rejects an
// unknown name.
func TestRestoreListsSnapshots(t *testing.T) {
	dir := t.TempDir()
	data := filepath.Join(dir, "granary-data")
	server := startGranary(t, dir, "server", "--dev", "--s3-listen", "127.0.0.1:0",
		"--set", "metadata.snapshot_every=1s")
	server.awaitOutput(`eval "\$\(granary env\)"`)
	list := regexp.MustCompile(`(?m)^(\S+Z) +\S+ [KM]B$`)
	var found []string
	late := time.After(testTimeout)
	for found == nil {
		_, text := startGranary(t, dir, "snapshot", "list").awaitExit()
		found = list.FindStringSubmatch(text)
		select {
		case <-late:
			t.Fatalf("no snapshot in time: %s", text)
		default:
		}
	}
	code, text := startGranary(t, dir, "job", "list").awaitExit()
	if code != 0 || !strings.Contains(text, "metadata-snapshot") {
		t.Errorf("job list: exit %d: %s", code, text)
	}
	if code, text := startGranary(t, dir, "snapshot", "restore", found[1]).awaitExit(); code != ExitFailed ||
		!strings.Contains(text, "in use by process") {
		t.Errorf("restore of a running node: exit %d: %s", code, text)
	}
	server.signal(syscall.SIGTERM)
	server.awaitExit()
	if code, text := startGranary(t, dir, "snapshot", "restore", "yesterday").awaitExit(); code != ExitFailed ||
		!strings.Contains(text, "no such snapshot") {
		t.Errorf("restore of nothing: exit %d: %s", code, text)
	}
	newest, err := filepath.Glob(filepath.Join(data, "snapshots", "*.db"))
	if err != nil || len(newest) == 0 {
		t.Fatal(newest, err)
	}

	// With an empty store, the node does not start, and names the newest snapshot.
	name := strings.TrimSuffix(filepath.Base(newest[len(newest)-1]), ".db")
	if err := os.Truncate(filepath.Join(data, "metadata.db"), 0); err != nil {
		t.Fatal(err)
	}
	if code, text := startGranary(t, dir, "server", "--dev").awaitExit(); code != ExitFailed ||
		!strings.Contains(text, "\n  granary snapshot restore "+name+"\n") ||
		!strings.HasSuffix(text, "\nCode: metadata-lost\n") {
		t.Errorf("start with an empty store: exit %d: %s", code, text)
	}
	if _, text := startGranary(t, dir, "check", "--json").awaitExit(); !strings.Contains(text, `"metadata-lost"`) {
		t.Errorf("check of an empty store: %s", text)
	}
	if code, text := startGranary(t, dir, "snapshot", "restore", name).awaitExit(); code != 0 ||
		!strings.Contains(text, "Restored") || !strings.Contains(text, "granary key delete") {
		t.Errorf("restore: exit %d: %s", code, text)
	}
	if code, text := startGranary(t, dir, "check", "--blocks").awaitExit(); code != 0 {
		t.Errorf("check of a restored node: exit %d: %s", code, text)
	}
}
