package fscheck

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// An ambiguous error is blamed on the file system only if a feature is really missing.
func TestMissingFileSystemFeatureIsNamed(t *testing.T) {
	dir := t.TempDir()
	cause := &os.PathError{Op: "open", Path: "metadata.db", Err: syscall.ENODEV}
	if err := ExplainError(cause, dir, []string{dir}); err != error(cause) {
		t.Errorf("on a suitable file system: %v", err)
	}

	broken := slices.Clone(dataDirFeatures)
	for i, feature := range dataDirFeatures {
		if feature.name == "file locks" || strings.Contains(feature.name, "mmap") {
			broken[i].works = func(*os.File) bool { return feature.works(nil) } // its system call fails
		}
	}
	if missing := findMissingFeatures(dir, broken); len(missing) != 2 {
		t.Errorf("missing features: %q", missing)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("the check left %v, %v", left, err)
	}
}
