package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/prod/internal/storage/refusal"
)

func TestFirstStartInVolumeOfOtherStore(t *testing.T) {
	const explanation = ".minio.sys belongs to MinIO"
	volume := t.TempDir()
	mustSucceed(t, os.Mkdir(filepath.Join(volume, ".minio.sys"), 0o700))

	_, err := tryStart(t.Context(), options(volume))
	if refusal.CodeOf(err) != codeNotDataDir || !strings.Contains(err.Error(), explanation) {
		t.Errorf("a start in the volume itself: %v", err)
	}

	data := filepath.Join(volume, "granary")
	expectInitRefused(t, initOptions(data), explanation)
	if hasAnyEntry(volume, "granary") {
		t.Error("the refusal has created the data directory")
	}

	manual := options(data)
	mustSucceed(t, start(t, manual).StopWithShortTimeout())
	if log := fmt.Sprint(manual.Log); !strings.Contains(log, explanation) {
		t.Errorf("a start by an operator has logged no explanation:\n%s", log)
	}
}

func TestExistingStoreStartsBesideOtherStore(t *testing.T) {
	volume := t.TempDir()
	opts := initOptions(filepath.Join(volume, "granary"))
	mustSucceed(t, start(t, opts).StopWithShortTimeout())
	for _, dir := range []string{volume, opts.Config.Data.Dir} {
		mustSucceed(t, os.Mkdir(filepath.Join(dir, ".minio.sys"), 0o700))
	}

	// Not even the loss of its FORMAT file makes the store a new one.
	mustSucceed(t, os.Remove(filepath.Join(opts.Config.Data.Dir, formatName)))
	mustSucceed(t, checkContent(start(t, opts), "app:"+firstSecret, "app/files"))
}
