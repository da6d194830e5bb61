package cli

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"
)

// planWriter collects the output of a command, and calls a function while the command is showing its plan.
type planWriter struct {
	text   strings.Builder
	onPlan func()
}

func (w *planWriter) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("this command will:")) {
		w.onPlan()
	}
	return w.text.Write(b)
}

// A disk add that waits for its confirmation does not drop the disk that another one has added meanwhile.
func TestConcurrentDiskAdds(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.at = "oak"
	s.run("mkdir oak")

	out := &planWriter{onPlan: func() { s.run("granary disk add second --allow-unmounted --yes") }}
	code := Main(t.Context(), Invocation{
		Args: []string{"disk", "add", filepath.Join(s.dir, "third"), "--allow-unmounted", "--yes",
			"--data", filepath.Join(s.dir, "oak")},
		Env: s.env,
		In:  strings.NewReader(""),
		Out: out,
		Err: out,
	})
	if code == 0 || !strings.Contains(out.text.String(), "changed since the plan was made") {
		t.Errorf("exit %d:\n%s", code, &out.text)
	}

	s.run("granary disk add third --allow-unmounted --yes")
	s.find(`disks = .*/second", .*/third"`, "cat oak/granary.toml")
}
