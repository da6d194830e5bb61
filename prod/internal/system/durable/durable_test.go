package durable

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// TestWrite checks that an error at any step leaves either the old or the new file, and no temporary file.
func TestWrite(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte("old"), 0o644); err != nil {
		t.Fatal(err)
	}
	broken := errors.New("broken")
	for _, tt := range []struct{ at, want string }{
		{at: "created", want: "old"},
		{at: "synced", want: "old"},
		{at: "renamed", want: "new"},
		{at: "", want: "newer"},
	} {
		var steps []string
		err := WriteFile(path, []byte(tt.want), func(step string) error {
			if steps = append(steps, step); step == tt.at {
				return broken
			}
			return nil
		})
		if errors.Is(err, broken) != (tt.at != "") || (tt.at == "" && err != nil) {
			t.Errorf("broken at %q: %v after %q", tt.at, err, steps)
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != tt.want {
			t.Errorf("broken at %q: %q, %v", tt.at, got, err)
		}
		if list, err := os.ReadDir(filepath.Dir(path)); err != nil || len(list) != 1 {
			t.Errorf("broken at %q: %v, %v", tt.at, list, err)
		}
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
	if err := WriteFile(filepath.Join(path, "below"), nil, func(string) error { return nil }); err == nil {
		t.Error("a file below a file")
	}
	if err := SyncDir(filepath.Join(path, "below")); err == nil {
		t.Error("a folder below a file")
	}
}
