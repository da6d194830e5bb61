package repository

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/powercut"
	"granary/sim/testtier"
)

func inDirectory(dir string) Options {
	return Options{Destination: Destination{Location: dir}, Passphrase: passphrase}
}

// initDirectory saves the key derivations of Create.
func initDirectory(t testing.TB) Options {
	dir := powercut.TempDir(t)
	check(t, os.WriteFile(filepath.Join(dir, keysBlob+blobSuffix), sharedKeys(), 0o600))
	return inDirectory(dir)
}

// testLifecycle takes an empty destination through all commands.
func testLifecycle(t *testing.T, o Options) {
	wantError(t, errorOf(Open(ctx, o)), ErrNoRepository)
	check(t, must(Create(ctx, o)).Close())
	r := must(Create(ctx, o))
	wantError(t, errorOf(Open(ctx, o)), ErrLocked)
	wantError(t, errorOf(r.Check(ctx, nil)), ErrNoRuns)
	history := []files{{"b/large": noise(5 << 20), "b/empty": "", "b/d/": ""}, {"b/d/e": "text"}}
	for _, f := range history {
		must(backUp(r, f, Outcome{Complete: true}))
	}
	check(t, r.Close())
	wantError(t, errorOf(Create(ctx, o)), ErrExists)

	r = must(Open(ctx, o))
	check(t, verifyAll(r, history, requiredRuns{1, 2}))
	if report := must(r.Prune(ctx, 1)); len(report.Removed) != 1 {
		t.Errorf("pruned %+v", report)
	}
	for pack := range must(r.storage.listPrefixes(ctx, "p")) {
		check(t, r.storage.removeBlob(ctx, pack))
	}
	wantError(t, errorOf(r.Check(ctx, nil)), ErrDamaged)
	must(backUp(r, history[1], Outcome{Complete: true}))
	check(t, verifyAll(r, append(history, history[1]), requiredRuns{2, 3}))
	check(t, r.Close())
	o.Passphrase = "wrong"
	wantError(t, errorOf(Open(ctx, o)), ErrPassphrase)
}

func TestDirectory(t *testing.T) { testLifecycle(t, inDirectory(filepath.Join(t.TempDir(), "new"))) }

func TestRefusedDirectories(t *testing.T) {
	dir := t.TempDir()
	wantError(t, errorOf(Create(ctx, inDirectory(dir+"/disk/backup"))), ErrNoRepository)
	wantError(t, errorOf(Open(ctx, inDirectory(dir))), ErrNoRepository)
	for i, name := range []string{"photo.jpg", keysBlob + blobSuffix} {
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(`{"tool":"kopia"}`), 0o600))
		wantError(t, errorOf(Create(ctx, inDirectory(dir))), ErrNotEmpty)
		if entries := must(os.ReadDir(dir)); len(entries) != i+1 {
			t.Errorf("the directory has %v", entries)
		}
	}
}

func TestRootKeepsOwner(t *testing.T) {
	o := initDirectory(t)
	if os.Geteuid() != 0 || os.Chown(o.Location, 123, 123) != nil {
		t.Skip("needs root")
	}
	r := must(Open(ctx, o))
	defer r.Close()
	must(backUp(r, files{"b/a": "a"}, Outcome{}))
	check(t, filepath.Walk(o.Location, func(path string, info fs.FileInfo, err error) error {
		if info.Sys().(*syscall.Stat_t).Uid != 123 && info.Name() != keysBlob+blobSuffix {
			t.Errorf("%s belongs to root", path)
		}
		return err
	}))
}

func TestTempFilesAreRemoved(t *testing.T) {
	o := initDirectory(t)
	r := must(Open(ctx, o))
	defer r.Close()
	must(backUp(r, files{"b/a": "a"}, Outcome{Complete: true}))
	stop := durable.Intercept(func(durable.Op, func() error) error { return syscall.ENOSPC })
	err := r.storage.writeBlob(ctx, suspectsBlob, nil)
	stop()
	wantError(t, err, syscall.ENOSPC)
	temp := filepath.Join(o.Location, tempPrefix)
	check(t, errors.Join(os.WriteFile(temp+"old", nil, 0o600), os.WriteFile(temp+"new", nil, 0o600)))
	check(t, os.Chtimes(temp+"old", time.Time{}, time.Now().Add(-day)))
	must(r.Prune(ctx, 1))
	if left := must(filepath.Glob(temp + "*")); len(left) != 1 || left[0] != temp+"new" {
		t.Errorf("left %v", left)
	}
}

func TestPowerCutsInBackup(t *testing.T) {
	testtier.SkipSlow(t)
	o := initDirectory(t)
	history := []files{{"b/a": "1"}, {"b/a": "1", "b/b": "2"}}
	r := must(Open(ctx, o))
	must(backUp(r, history[0], Outcome{Complete: true}))
	recording := powercut.Record(t, o.Location, reserveBlob+blobSuffix)
	promise := func(name string, required requiredRuns) {
		recording.Promise(name, func() error {
			r, err := Open(ctx, o)
			if err != nil {
				return err
			}
			defer r.Close()
			return verifyAll(r, history, required)
		})
	}
	promise("during a run", requiredRuns{1})
	must(backUp(r, history[1], Outcome{Complete: true}))
	promise("after a run", requiredRuns{1, 2})
	promise("while pruning", requiredRuns{2})
	must(r.Prune(ctx, 1))
	check(t, r.Close())
	recording.Verify()
}
