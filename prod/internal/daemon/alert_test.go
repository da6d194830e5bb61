package daemon

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/statusapi"
)

// A node notices that a directory has gone without any request that uses it. The warning clears when it
// returns.
func TestProbeFindsLostDisks(t *testing.T) {
	base := t.TempDir()
	a, b := filepath.Join(base, "a"), filepath.Join(base, "b")
	o := options(filepath.Join(base, "data"))
	o.Config.Data.Disks = []string{a, b}
	d := start(t, o)
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	defer cancel()
	move := func(from, to string, wantFailed ...string) {
		t.Helper()
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
		for len(wantFailed) == 0 && len(d.collectProcessInfo(ctx).DiskFaults) > 0 && ctx.Err() == nil {
			_ = d.env.Sleep(ctx, 20*time.Millisecond) // until the disk has been opened again
		}
		var s statusapi.Status
		if _, text := get(t, overSocket(d), "http://x/v1/status?brief"); json.Unmarshal([]byte(text), &s) != nil {
			t.Fatal(text)
		}
		var failed []string
		for _, w := range s.Warnings {
			if w.Kind == "disk-failed" {
				failed = append(failed, w.Subject)
			}
		}
		if strings.Join(failed, " ") != strings.Join(wantFailed, " ") {
			t.Errorf("after moving %s: %s", from, s.Warnings)
		}
	}
	// Only the marker moves, as if the directories were empty mount points.
	aside, key := filepath.Join(base, "aside"), filepath.Join(d.DataDir(), "node.key")
	move(filepath.Join(a, "DISK"), aside, a)
	move(aside, filepath.Join(a, "DISK"))
	move(key, aside, d.DataDir())
	move(aside, key)
	move(filepath.Join(b, "DISK"), aside, b)
	move(filepath.Join(a, "DISK"), aside, a, b)
}

// A destination survives a backup and a restore, and its URL appears in no other response.
func TestAlertDestinationIsSecretAndBackedUp(t *testing.T) {
	var received atomic.Int32
	hook := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { received.Add(1) }))
	defer hook.Close()
	d := start(t, options(t.TempDir()))
	call := func(status int, method, path, body string) []byte {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, "http://x/v1/"+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := overSocket(d).Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != status || strings.Contains(string(text), "hunter2") {
			t.Fatalf("%s %s: %s, %v: %s", method, path, resp.Status, err, text)
		}
		return text
	}
	call(400, "PUT", "alerts/phone", `{"url":"pigeon://loft/hunter2"}`)
	call(200, "PUT", "alerts/phone", `{"url":"`+hook.URL+`/hunter2"}`)
	call(200, "GET", "alerts", "")
	var backup backupapi.Backup
	if err := json.Unmarshal(call(200, "GET", "backup", ""), &backup); err != nil {
		t.Fatal(err)
	}
	call(200, "DELETE", "alerts/phone", "")
	call(404, "POST", "alerts/phone/test", "")
	entry, err := json.Marshal(backup.Entries[len(backup.Entries)-1])
	if err != nil {
		t.Fatal(err)
	}
	call(409, "POST", "backup/restore", string(entry)) // only a cluster that is being restored accepts it
	call(200, "PUT", "alerts/phone", `{"url":"`+string(backup.Entries[len(backup.Entries)-1].Row)+`"}`)
	if call(200, "POST", "alerts/phone/test", ""); received.Load() == 0 {
		t.Error("the webhook received nothing")
	}
	hook.Close()
	call(502, "POST", "alerts/phone/test", "")
}
