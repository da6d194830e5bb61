package localnode

import (
	"os"
	"path/filepath"
	"testing"
)

// The sticky bit protects root's directories in a shared one, but not a file that anybody may create or already owns.
func TestFileInSharedDirectoryIsNotControlledByRoot(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("this needs root")
	}
	shared := t.TempDir()
	private := filepath.Join(shared, "private")
	if err := os.Mkdir(private, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(shared, 0o777|os.ModeSticky); err != nil {
		t.Fatal(err)
	}

	for dir, want := range map[string]bool{shared: false, private: true} {
		if got := IsControlledByRoot(filepath.Join(dir, "granary.toml")); got != want {
			t.Errorf("a file in %s: got %v, want %v", dir, got, want)
		}
	}
}
