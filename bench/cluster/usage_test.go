package cluster

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestParseStatus(t *testing.T) {
	text := []byte("Name:\tx\nVmHWM:\t    2048 kB\nVmRSS:\t 1 kB\n")
	if got, err := procStatusBytes(text, "VmHWM"); err != nil || got != 2<<20 {
		t.Errorf("VmHWM: %d, %v, want 2 MiB", got, err)
	}
	if got, err := procStatusBytes(text, "VmSwap"); err == nil {
		t.Errorf("VmSwap: %d, want an error", got)
	}
}

// TestOwnUsage reads the usage of the test itself.
func TestOwnUsage(t *testing.T) {
	u, err := processUsage(os.Getpid())
	if os.IsNotExist(err) {
		return // no /proc here
	}
	if err != nil || u.CPU <= 0 || u.PeakRSS < u.RSS || u.RSS < 1<<20 {
		t.Errorf("usageOf: %+v, %v", u, err)
	}
}

func TestDirectoryBytesCountsHardLinksOnce(t *testing.T) {
	dir := t.TempDir()
	file, data := filepath.Join(dir, "file"), make([]byte, 1<<20)
	rand.Read(data) // some file systems compress
	if err := errors.Join(os.WriteFile(file, data, 0o600), os.Link(file, file+"2")); err != nil {
		t.Fatal(err)
	}
	if size, err := DirectoryBytes(dir); err != nil || size < 1<<20 || size >= 2<<20 {
		t.Errorf("got %d, %v, want about 1 MiB", size, err)
	}
}
