package datadir

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"granary/core/store/block/local"
	"granary/prod/internal/storage/refusal"
	"granary/prod/internal/storage/wal"
)

// putKeysAcrossPages stores the objects "first" and "last", with several pages of the log between them.
func putKeysAcrossPages(t *testing.T, d *testNode) {
	putKeys(t, d, "first")
	for i := range 8 * os.Getpagesize() / 1000 {
		putKeys(t, d, fmt.Sprintf("%0500d", i))
	}
	putKeys(t, d, "last")
}

// restartWithEmptyLog starts a node whose creation has been checkpointed.
func restartWithEmptyLog(t *testing.T) *testNode {
	opts := options(t.TempDir())
	mustSucceed(t, start(t, opts).StopWithShortTimeout())
	return start(t, opts)
}

// killWithBadSector returns the options for a copy of a running node, whose log has a bad sector until repair is
// called.
func killWithBadSector(t *testing.T, d *testNode, offset int) (opts NodeOptions, repair func()) {
	mustSucceed(t, d.watchStore())
	opts = options(copyDataDir(t, d.dir.path))
	repair = wal.FailReadsForTest(filepath.Join(opts.Config.Data.Dir, metadataName+"-log1"), int64(offset))
	t.Cleanup(repair)
	return opts, repair
}

func TestBadSectorInLog(t *testing.T) {
	d := restartWithEmptyLog(t)
	putKeysAcrossPages(t, d)
	middle := 4 * os.Getpagesize()
	expectBothObjects := func(t *testing.T, opts NodeOptions) {
		t.Helper()
		if served := findStoredKeys(t, start(t, opts), "first", "last"); served != "firstlast" {
			t.Errorf("served %q", served)
		}
	}

	t.Run("in the unused end", func(t *testing.T) {
		opts, _ := killWithBadSector(t, d, wal.GrowthStep-1)
		if faults := faultsOf(t, opts.Config); len(faults) != 1 || !strings.Contains(faults[0], "unused") {
			t.Errorf("check: %q", faults)
		}
		expectBothObjects(t, opts)
	})

	t.Run("that passes", func(t *testing.T) {
		opts, repair := killWithBadSector(t, d, middle)
		expectRefusal(t, opts, codeDiskUnreadable)
		repair()
		expectBothObjects(t, opts)
	})

	t.Run("that stays", func(t *testing.T) {
		opts, _ := killWithBadSector(t, d, middle)
		advice := expectRefusal(t, opts, codeDiskUnreadable)
		harmless, _, _ := strings.Cut(advice, "  granary ")
		if !strings.Contains(harmless, "cable") || !strings.Contains(harmless, "ddrescue") {
			t.Errorf("the advice does not begin with the cable and a copy: %s", advice)
		}
		if beforeCopy, _, _ := strings.Cut(harmless, "ddrescue"); !strings.Contains(beforeCopy, "reboot") {
			t.Errorf("the advice does not rule out an error that only the kernel remembers: %s", advice)
		}
		if salvaged := followAdvice(t, opts, advice); !strings.Contains(salvaged, "firstlast") {
			t.Errorf("salvaged %q", salvaged)
		}
		if faults := faultsOf(t, opts.Config); len(faults) > 0 {
			t.Errorf("afterwards: %q", faults)
		}
	})
}

// The records behind a gap may depend on missing ones, such as the references of their blocks.
func TestRecordsBehindGapAreLeftOut(t *testing.T) {
	d := restartWithEmptyLog(t)
	putKeysAcrossPages(t, d)
	opts, _ := killWithBadSector(t, d, 4*os.Getpagesize())

	result, err := runRestore(t.Context(), opts.Config, metadataName)
	mustSucceed(t, err)
	if gap := result.LogGap; gap == nil || gap.KeptRecords == 0 || gap.OmittedRecords == 0 {
		t.Errorf("gap: %+v", gap)
	}
	if served := findStoredKeys(t, start(t, opts), "first", "last"); served != "first" {
		t.Errorf("served %q", served)
	}
}

// A read error takes precedence over the diagnoses that are derived from it, whose remedies give up data.
func TestReadErrorIsNeitherDamageNorLoss(t *testing.T) {
	opts := Options{Config: options(t.TempDir()).Config}
	readErr := &fs.PathError{Op: "read", Path: keyName, Err: syscall.EIO}
	for _, diagnosis := range []error{errNodeKeyLost, errDiskRecord, errMetadataLost, ErrWrongEncryptionKey} {
		cause := fmt.Errorf("%w: %w", diagnosis, readErr)
		for _, err := range []error{ExplainStartError(t.Context(), opts, cause), ExplainFailure(opts.Config, cause)} {
			if refusal.CodeOf(err) != codeDiskUnreadable || !IsDiskFailure(err) {
				t.Error(err)
			}
		}
	}
}

// A node waits for its only block disk if that fails reads, as it does for one that is not mounted.
func TestStartAwaitsUnreadableBlockDisk(t *testing.T) {
	root := t.TempDir()
	block := filepath.Join(root, blocksName, "00", strings.Repeat("0", 64))
	mustSucceed(t, os.MkdirAll(filepath.Dir(block), 0o700), os.WriteFile(block, []byte{0}, 0o600))

	health := local.UnopenedDisk(&fs.PathError{Op: "read", Path: diskName, Err: syscall.EIO}, 0)
	mustSucceed(t, checkAnyDiskUsable([]local.MemberDisk{{Name: root, DiskHealth: health}}, true))
}
