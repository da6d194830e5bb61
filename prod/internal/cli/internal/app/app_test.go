package app

import (
	"os"
	"path/filepath"
	"testing"
)

// A directory that another user has put in root's way must not receive the commands that are meant for the service.
func TestRootRefusesForeignDefaultDir(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("this needs root")
	}
	const otherUser = 54321
	own := t.TempDir()
	foreign := t.TempDir()
	link := filepath.Join(own, "link")
	for _, err := range []error{
		os.Chown(foreign, otherUser, otherUser),
		os.Symlink(own, link),
		os.Lchown(link, otherUser, otherUser),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}

	if err := refuseForeignDir(own); err != nil {
		t.Errorf("root's own directory: %v", err)
	}
	// A missing directory was there a moment ago, when it was chosen, and may return.
	for _, dir := range []string{foreign, link, filepath.Join(own, "missing")} {
		if refuseForeignDir(dir) == nil {
			t.Errorf("%s was accepted", dir)
		}
	}
}
