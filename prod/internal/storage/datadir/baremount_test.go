package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"granary/prod/internal/storage/datadir/internal/freespace"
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

func TestBallastAvoidsMountPointThatJustBecameBare(t *testing.T) {
	data, unmounted := t.TempDir(), filepath.Join(t.TempDir(), "unmounted")
	st := &Storage{dir: &Inspection{dataDir: &dataDir{path: data}}, ballast: freespace.NewBallast(data, nil)}
	mustSucceed(t, st.dir.takeLock())
	defer st.dir.lock.file.Close()

	st.restoreBallast(func(write func()) {
		mustSucceed(t, os.Rename(data, unmounted), os.Mkdir(data, 0o700))
		write()
	})
	if hasAnyEntry(data, freespace.BallastName) {
		t.Error("the ballast was written to the bare mount point")
	}
}
