package cluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestPanicIsFoundAfterItsLogIsRemoved(t *testing.T) {
	t.Cleanup(func() { logs.files = nil })
	path := filepath.Join(t.TempDir(), "node.log")
	for i, line := range []string{"level=INFO msg=started", "level=ERROR msg=panic task=scrub value=bug"} {
		p, err := startLogged(exec.Command("echo", line), path)
		if err != nil {
			t.Fatal(err)
		}
		<-p.done
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		if err := CheckPanics(); (err != nil) != (i == 1) {
			t.Errorf("after %q: %v", line, err)
		}
	}
}

func TestPanicIsFoundOnlyInItsDirectory(t *testing.T) {
	t.Cleanup(func() { logs.files = nil })
	dir := t.TempDir()
	p, err := startLogged(exec.Command("echo", "level=ERROR msg=panic value=bug"), filepath.Join(dir, "node.log"))
	if err != nil {
		t.Fatal(err)
	}
	<-p.done
	if CheckPanicsIn(dir) == nil {
		t.Error("the panic was not found")
	}
	if err := CheckPanicsIn(dir[:len(dir)-1]); err != nil {
		t.Errorf("another directory: %v", err)
	}
}
