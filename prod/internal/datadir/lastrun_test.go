package datadir

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLastRunAvoidsMountPointThatJustBecameBare(t *testing.T) {
	data, unmounted := t.TempDir(), filepath.Join(t.TempDir(), "unmounted")
	unmountAfterCheck := func() error {
		mustSucceed(t, os.Rename(data, unmounted), os.Mkdir(data, 0o700))
		return nil
	}

	r := &runRecorder{path: filepath.Join(data, lastRunName)}
	mustSucceed(t, r.saveIfChanged(lastRun{cluster: []byte{1}}, unmountAfterCheck))
	if hasAnyEntry(data, lastRunName) || !hasAnyEntry(unmounted, lastRunName) {
		t.Error("the file was not written to the directory that was checked")
	}
}
