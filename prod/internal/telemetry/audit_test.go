package telemetry

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/core/api/audit"
	"granary/prod/internal/config"
)

// TestAuditRotation checks that a full audit log file is rotated without losing a line.
func TestAuditRotation(t *testing.T) {
	log, out := newLog(t, LogOptions{})
	folder := t.TempDir()
	a, err := OpenAuditLog(config.Audit{File: filepath.Join(folder, "audit"), MaxSize: 1 << 20}, log)
	if err != nil {
		t.Fatal(err)
	}
	const lines = 1500
	for range lines {
		a.Write(audit.Entry{API: "s3", Object: strings.Repeat("x", 1000)})
	}
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(folder, "audit*"))
	if err != nil || len(files) != 2 {
		t.Errorf("files %q, %v", files, err)
	}
	found := 0
	for _, path := range files {
		raw, err := os.ReadFile(path)
		if err != nil || len(raw) > 1<<20 {
			t.Errorf("%s has %d bytes, %v", path, len(raw), err)
		}
		found += bytes.Count(raw, []byte("\n"))
	}
	if found != lines || out.Len() > 0 {
		t.Errorf("%d lines of %d; the log says %q", found, lines, out)
	}
}

// TestLongFieldsAreTruncated checks that clients cannot cause long lines in the audit log or the server log,
// and that the longest valid object key is not truncated.
func TestLongFieldsAreTruncated(t *testing.T) {
	log, out := newLog(t, LogOptions{})
	path, long := filepath.Join(t.TempDir(), "audit"), strings.Repeat("x", 64<<10)
	a, err := OpenAuditLog(config.Audit{File: path, MaxSize: 1 << 20}, log)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	a.Write(audit.Entry{Key: long, Operation: long, Bucket: long, Object: long, Source: long, Status: 400})
	a.Write(audit.Entry{Verified: true, Object: long, Status: 400})
	raw, err := os.ReadFile(path)
	stranger, known, _ := strings.Cut(string(raw), "\n")
	if err != nil || len(stranger) > 1200 || len(known) > 2200 || !strings.Contains(known, long[:1024]) {
		t.Errorf("lines of %d and %d bytes, %v", len(stranger), len(known), err)
	}
	if log.LineWriter("connection").Write([]byte(long)); out.Len() > 2200 {
		t.Errorf("a line of %d bytes in the log", out.Len())
	}
}

// TestAuditReopen checks that Reopen creates a new file after an external program has renamed the old one.
func TestAuditReopen(t *testing.T) {
	log, out := newLog(t, LogOptions{})
	path := filepath.Join(t.TempDir(), "audit")
	a, err := OpenAuditLog(config.Audit{File: path, MaxSize: 1 << 20}, log)
	if err != nil {
		t.Fatal(err)
	}
	for _, now := range []string{path, path + ".1"} {
		a.Write(audit.Entry{API: "s3", Object: "before " + now})
		if err := os.Rename(path, path+".1"); err != nil {
			t.Fatal(err)
		}
		a.Reopen()
	}
	a.Write(audit.Entry{API: "s3", Object: "last"})
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(path)
	if err != nil || bytes.Count(raw, []byte("\n")) != 1 || !bytes.Contains(raw, []byte("last")) ||
		out.Len() > 0 {
		t.Errorf("%s, %v; the log says %q", raw, err, out)
	}
}
