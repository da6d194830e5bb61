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

// A process that has to remain root must not edit a file that another user can turn into a link.
func TestRootEditsOnlyItsOwnFiles(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("this needs root")
	}
	const otherUser = 54321
	own := t.TempDir()
	foreign := t.TempDir()
	if err := os.Chown(foreign, otherUser, otherUser); err != nil {
		t.Fatal(err)
	}

	user := &account{uid: otherUser}
	for _, tc := range []struct {
		name            string
		node            Node
		mayEditAnywhere bool
	}{
		{name: "no user was found", node: Node{}},
		{name: "a service", node: Node{user: user, Service: Service{}}},
		{name: "a user without a service", node: Node{user: user}, mayEditAnywhere: true},
	} {
		if err := tc.node.CheckEditable(filepath.Join(own, "granary.toml")); err != nil {
			t.Errorf("%s, root's directory: %v", tc.name, err)
		}
		err := tc.node.CheckEditable(filepath.Join(foreign, "granary.toml"))
		if (err == nil) != tc.mayEditAnywhere {
			t.Errorf("%s, another user's directory: got the error %v", tc.name, err)
		}
	}
}
