package datadir

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"granary/core/lib/kv"
	"granary/core/store/table/repair"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/system/sched"
)

// failValueFileReads makes the value files of a stopped node return EIO.
func failValueFileReads(t *testing.T, d *testNode) (restoreReads func()) {
	// The lowest addresses of a process are not mapped, so the kernel fails these reads.
	dir := d.dir.filePath(metadataName + bolt.ValueDirSuffix)
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	mustSucceed(t, err, os.Rename(dir, dir+".intact"), os.Mkdir(dir, 0o700))
	for _, path := range files {
		mustSucceed(t, os.Symlink("/proc/self/mem", path))
	}
	return func() { mustSucceed(t, os.RemoveAll(dir), os.Rename(dir+".intact", dir)) }
}

// A node that starts while its value files return EIO takes that for neither damage nor a loss.
func TestValueFilesWithReadErrors(t *testing.T) {
	opts := options(t.TempDir())
	d := start(t, opts)
	putInline(t, d, "kept")
	d.StopWithShortTimeout()

	restoreReads := failValueFileReads(t, d)
	d = start(t, opts)
	resp, err := overSocket(d).Post("http://x/v1/lost/discard", "application/json", strings.NewReader(`{"yes":true}`))
	mustSucceed(t, err)
	result, err := io.ReadAll(resp.Body)
	mustSucceed(t, err, resp.Body.Close())
	if !strings.Contains(string(result), `"read_errors"`) {
		t.Errorf("the result of the discard: %s", result)
	}
	expectStatusText(t, d, "rows-read-errors", true)
	for _, kind := range []string{"rows-lost", "metadata-damaged", "metadata-corruption", "recovery-hold"} {
		expectStatusText(t, d, kind, false)
	}

	restoreReads()
	if _, page := get(t, overSocket(d), "http://x/v1/lost"); strings.Contains(page, "kept") {
		t.Errorf("the lost data after the recovery: %s", page)
	}
	d.StopWithShortTimeout()
	if faults := faultsOf(t, opts.Config); len(faults) > 0 {
		t.Errorf("check finds %q", faults)
	}
}

// Neither a read error nor the wrong digest that it can leave behind makes a snapshot count as damaged, or leads to the
// advice to go back to an older one.
func TestReadErrorsDoNotCondemnSnapshots(t *testing.T) {
	opts := options(t.TempDir())
	d := start(t, opts)
	putInline(t, d, "kept")
	mustSucceed(t, d.StopWithShortTimeout())
	restoreReads := failValueFileReads(t, d)

	d = start(t, opts)
	err := d.kv.WriteCheckedSnapshot(t.Context(), io.Discard, func(int64, []string) error { return nil },
		func(kv.Reader) error { return nil })
	if !isReadFailure(err) || errors.Is(err, bolt.ErrCheckFailed) {
		t.Errorf("a snapshot during the errors: %v", err)
	}
	for isRecorded := false; !isRecorded; runtime.Gosched() { // the start has begun a scrub
		mustSucceed(t, d.kv.View(func(r kv.Reader) error {
			isRecorded = repair.HasRecordedReadErrors(r)
			return nil
		}))
	}
	mustSucceed(t, d.StopWithShortTimeout())

	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(taskTimeout)
	path := d.dir.filePath(metadataName)
	if lacking, err := d.dir.verifySnapshot(t.Context(), env, path); err != nil || lacking == 0 {
		t.Errorf("a restore during the errors lacks %d values: %v", lacking, err)
	}

	restoreReads()
	store, err := bolt.Open(env, path, bolt.DefaultOptions())
	mustSucceed(t, err)
	mustSucceed(t, store.Update(t.Context(), damageLastDigest), store.Close())
	if _, err := d.dir.verifySnapshot(t.Context(), env, path); err != nil {
		t.Errorf("a restore after the errors: %v", err)
	}
	found, err := runCheck(t.Context(), opts.Config, CheckOptions{})
	mustSucceed(t, err)
	if found.Faulty == 0 || found.Refusal != nil {
		t.Errorf("faults %q, advice: %v", found.Faults, found.Refusal)
	}
}
