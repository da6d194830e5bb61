package datadir

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/prod/internal/bolt"
)

// A node that starts while its value files return EIO takes that for neither damage nor a loss.
func TestValueFilesWithReadErrors(t *testing.T) {
	opts := options(t.TempDir())
	d := start(t, opts)
	putInline(t, d, "kept")
	d.StopWithShortTimeout()

	// The lowest addresses of a process are not mapped, so the kernel fails these reads.
	dir := d.dir.filePath(metadataName + bolt.ValueDirSuffix)
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	mustSucceed(t, err, os.Rename(dir, dir+".intact"), os.Mkdir(dir, 0o700))
	for _, path := range files {
		mustSucceed(t, os.Symlink("/proc/self/mem", path))
	}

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

	mustSucceed(t, os.RemoveAll(dir), os.Rename(dir+".intact", dir))
	if _, page := get(t, overSocket(d), "http://x/v1/lost"); strings.Contains(page, "kept") {
		t.Errorf("the lost data after the recovery: %s", page)
	}
	d.StopWithShortTimeout()
	if faults := faultsOf(t, opts.Config); len(faults) > 0 {
		t.Errorf("check finds %q", faults)
	}
}
