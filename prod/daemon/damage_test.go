package daemon

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"granary/sim/testtier"
)

// A node that cannot start because its metadata is damaged names a remedy that works.
func TestDamagedMetadataNamesRemedy(t *testing.T) {
	testtier.SkipIfShort(t)
	opts := newPopulatedStore(t)
	path := filepath.Join(opts.Config.Data.Dir, metadataName)
	startDamaged := func(content []byte) string {
		t.Helper()
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		d, err := Start(t.Context(), opts)
		if err == nil {
			d.StopWithShortTimeout()
			t.Fatalf("started on %d damaged bytes", len(content))
		}
		return err.Error()
	}
	intact, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if text := startDamaged(intact[:5000]); !strings.Contains(text, "there is no snapshot") {
		t.Errorf("without a snapshot: %s", text)
	}
	if err := os.WriteFile(path, intact, 0o600); err != nil {
		t.Fatal(err)
	}
	opts.Version = "next" // takes a snapshot
	if err := start(t, opts).StopWithShortTimeout(); err != nil {
		t.Fatal(err)
	}
	noise, headers := bytes.Repeat([]byte{0xa5}, 1<<20), 2*os.Getpagesize()
	var named []string
	for _, content := range [][]byte{intact[:5000], noise, append(intact[:headers:headers], noise...)} {
		text := startDamaged(content)
		if named = regexp.MustCompile(`granary snapshot restore (\S+)\n`).FindStringSubmatch(text); named == nil {
			t.Fatalf("no snapshot is named: %s", text)
		}
	}
	if _, err := RestoreSnapshot(t.Context(), opts.Config, named[1]); err != nil {
		t.Fatal(err)
	}
	start(t, opts)
}
