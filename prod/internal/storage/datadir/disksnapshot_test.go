package datadir

import (
	"context"
	"errors"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/stall"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/system/encryption"
)

// diskSnapshotOptions returns the options of a node with 32 MiB for blocks on the file system of onSmallDisk.
func diskSnapshotOptions(t *testing.T, mount string) (NodeOptions, diskSnapshot) {
	opts, root := options(filepath.Join(t.TempDir(), "data")), filepath.Join(mount, "a")
	opts.Config.Data.BlockDir, opts.Config.Data.Reserve = root, smallDiskSize-32<<20
	return opts, diskSnapshot(root)
}

func updateDiskSnapshot(t *testing.T, d *testNode, requested bool) error {
	return d.disk.snapshotter.Load().update(t.Context(), requested)
}

func (s *diskSnapshotter) liveValueDir() string {
	return s.dir.filePath(metadataName) + bolt.ValueDirSuffix
}

func expectIntactSnapshot(t *testing.T, d *testNode, place diskSnapshot) {
	t.Helper()
	if lost, err := d.dir.verifySnapshot(t.Context(), d.env, place.storePath()); err != nil || lost > 0 {
		t.Fatalf("%d lost values, %v", lost, err)
	}
}

// expectReplacement checks whether f replaces an existing file.
func expectReplacement(t *testing.T, path string, want bool, f func()) {
	t.Helper()
	before, err := os.Stat(path)
	f()
	after, afterErr := os.Stat(path)
	if mustSucceed(t, err, afterErr); os.SameFile(before, after) == want {
		t.Errorf("%s was replaced: %v, want %v", path, !want, want)
	}
}

// Value files are copied once, healed and collected, and damage in the store never reaches the snapshot (invariant 9).
func TestDiskSnapshotContent(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		opts.Config.Encryption.KeyFile = keyFile(t, encryption.GenerateMasterKey())
		d := start(t, opts)
		update := func() { mustSucceed(t, updateDiskSnapshot(t, d, true)); expectIntactSnapshot(t, d, place) }
		flipBit := func(path string) {
			content, err := os.ReadFile(path)
			mustSucceed(t, err)
			content[len(content)/2] ^= 1
			mustSucceed(t, os.WriteFile(path, content, 0o600))
		}
		putInline(t, d, "a")
		update()
		if found := findPlaintextSecrets(t, mount, map[string][]byte{
			"object":     []byte(inlineContent),
			"access key": []byte(d.Secret),
			"node key":   []byte("BEGIN PRIVATE KEY"),
		}); len(found) > 0 {
			t.Errorf("the disk shows %v", found)
		}
		copies, _ := listDirPaths(place.valueDir())
		expectReplacement(t, copies[0], false, update)
		flipBit(copies[0])
		expectReplacement(t, copies[0], true, update)

		original := filepath.Join(d.disk.snapshotter.Load().liveValueDir(), filepath.Base(copies[0]))
		flipBit(original)
		putInline(t, d, "b")
		size := place.size(nil)
		expectReplacement(t, place.storePath(), false, func() {
			if err := updateDiskSnapshot(t, d, true); !errors.Is(err, ErrSnapshotDamaged) || place.size(nil) != size {
				t.Errorf("a damaged store: %v; %d bytes became %d", err, size, place.size(nil))
			}
		})
		expectIntactSnapshot(t, d, place)
		expectStatusText(t, d, "snapshot on a block disk", true)

		flipBit(original)
		deleteAndCompact(t, d, "a")
		update()
		expectStatusText(t, d, "snapshot on a block disk", false)
		if _, err := os.Stat(copies[0]); err == nil {
			t.Error("an obsolete value file is kept")
		}

		check := bolt.Options{Interrupt: func() error { return context.Canceled }}
		if _, err := bolt.CheckFile(place.storePath(), check, nil); !errors.Is(err, context.Canceled) {
			t.Errorf("an interrupted check: %v", err)
		}

		// Writes on a full disk wait for the end of a snapshot's check, so even its pass over the pages must stop.
		view := bolt.ViewOptions{Options: check}
		view.VerifyBytes = math.MaxInt64
		err := bolt.ViewFile(place.storePath(), view, func(kv.Reader) error { return nil })
		if !errors.Is(err, context.Canceled) {
			t.Errorf("an interrupted check of the pages: %v", err)
		}
	})
}

// Whatever has happened to a value file and to its copy, an update loses no value that the snapshot had (invariant 9).
func TestDiskSnapshotKeepsBetterValueFile(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		d := start(t, opts)
		putInline(t, d, "a", "b", "c")
		mustSucceed(t, updateDiskSnapshot(t, d, true))
		originals, err := bolt.ValueFilePaths(d.dir.filePath(metadataName))
		mustSucceed(t, err)
		intact, err := os.ReadFile(originals[0])
		mustSucceed(t, err)

		flipped := slices.Clone(intact)
		flipped[len(flipped)/2] ^= 1
		contents := map[string][]byte{
			"intact":      intact,
			"flipped":     flipped,
			"zeroed":      make([]byte, len(intact)),
			"truncated":   intact[:len(intact)/2],
			"overwritten": make([]byte, 2*len(intact)),
		}
		countLost := func() int64 {
			report, err := bolt.CheckFile(place.storePath(), bolt.Options{}, nil)
			mustSucceed(t, err)
			return report.DamagedValues
		}
		for copyState, copied := range contents {
			for originalState, original := range contents {
				mustSucceed(t, os.WriteFile(place.valuePath(originals[0]), copied, 0o600),
					os.WriteFile(originals[0], original, 0o600))
				before := countLost()
				err := updateDiskSnapshot(t, d, true)
				after := countLost()
				if after > before || (err == nil && after > 0) || (err != nil && originalState == "intact") {
					t.Errorf("%s copy, %s original: %d lost values became %d: %v", copyState, originalState, before,
						after, err)
				}
			}
		}
	})
}

func TestDiskSnapshotScheduleAndPlacement(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, a := diskSnapshotOptions(t, mount)
		run := func() {
			d := start(t, opts)
			mustSucceed(t, updateDiskSnapshot(t, d, false), d.StopWithShortTimeout())
		}
		setAge := func(age time.Duration) {
			mustSucceed(t, os.Chtimes(a.ownerPath(), time.Time{}, time.Now().Add(-age)))
		}
		d := start(t, opts)
		tick := func() { mustSucceed(t, updateDiskSnapshot(t, d, false)) }
		tick()
		setAge(1000 * time.Hour) // as if the wall clock had jumped
		expectReplacement(t, a.storePath(), false, tick)
		d.disk.snapshotter.Load().due[a] -= d.dir.tuning.DiskSnapshotInterval
		expectReplacement(t, a.storePath(), true, tick)
		d.StopWithShortTimeout()
		for _, hours := range []time.Duration{23, 25, -100_000} {
			setAge(hours * time.Hour)
			expectReplacement(t, a.storePath(), hours > 24, run)
		}
		if info, err := os.Stat(a.ownerPath()); err != nil || time.Until(info.ModTime()) > time.Hour {
			t.Errorf("a date in the future was not reset: %v", err)
		}

		b, sameDevice := diskSnapshot(filepath.Join(mount, "b")), diskSnapshot(allowUnmounted(t, t.TempDir()))
		allowUnmounted(t, string(b))
		opts.Config.Data.Disks = []string{string(sameDevice), string(a) + "=0", string(b)}
		for _, enabled := range []bool{true, false} {
			opts.Config.Metadata.DiskSnapshot = enabled
			run()
			for _, place := range []diskSnapshot{a, b, sameDevice} {
				if _, err := os.Stat(place.dir()); (err == nil) != (enabled && place == b) {
					t.Errorf("enabled %v: %s: %v", enabled, place.dir(), err)
				}
			}
		}
	})
}

func TestDiskSnapshotYieldsToBlocks(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		d := start(t, opts)
		putInline(t, d, "a", "b", "c")
		mustSucceed(t, updateDiskSnapshot(t, d, true))
		usage, err := d.disk.Usage(t.Context())
		large := make([]byte, usage.Free) // fits only without the snapshot
		if mustSucceed(t, err, d.disk.Write(t.Context(), block.Hash{1}, large)); place.size(nil) > 0 {
			t.Errorf("the snapshot still has %d bytes", place.size(nil))
		}
		expectStatusText(t, d, "to make room for blocks", true)

		mustSucceed(t, d.disk.Write(t.Context(), block.Hash{1}, large[:20<<20]))
		if err := updateDiskSnapshot(t, d, true); !errors.Is(err, block.ErrDiskFull) {
			t.Errorf("without room to spare: %v", err)
		}
		mustSucceed(t, d.disk.Remove(t.Context(), block.Hash{1}), updateDiskSnapshot(t, d, true))
		expectIntactSnapshot(t, d, place)
	})
}

// A node that restarts without its store or its data directory neither uses nor destroys the snapshot (invariant 9).
func TestDiskSnapshotSurvivesEmptyDataDir(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		d := start(t, opts)
		self := d.env.Self()
		putInline(t, d, "a")
		mustSucceed(t, updateDiskSnapshot(t, d, true), d.StopWithShortTimeout(),
			bolt.RemoveFiles(d.dir.filePath(metadataName)))
		if _, err := tryStart(t.Context(), options(place.dir())); !errors.Is(err, ErrNotDataDir) {
			t.Errorf("a start in the snapshot's directory: %v", err)
		}

		expectRefusal(t, opts, codeMetadataLost)
		mustSucceed(t, os.RemoveAll(d.dir.path))
		advice := expectRefusal(t, opts, codeDataDirMissing)
		if !strings.Contains(advice, "--new-node") {
			t.Errorf("with a copy of this disk, the advice would clone the node: %s", advice)
		}
		followAdvice(t, opts, advice)
		d = start(t, opts)
		if mustSucceed(t, readInline(t, d, "a"), updateDiskSnapshot(t, d, true)); d.env.Self() != self {
			t.Error("the node has a new identity")
		}
	})
}

// The snapshot brings back an encrypted directory that has lost all of its keys, but not its store.
func TestDiskSnapshotRestoresLostKeys(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, _ := diskSnapshotOptions(t, mount)
		opts.Config.Encryption.KeyFile = keyFile(t, encryption.GenerateMasterKey())
		d := start(t, opts)
		putInline(t, d, "a")
		mustSucceed(t, updateDiskSnapshot(t, d, true), d.StopWithShortTimeout())
		for _, name := range []string{keyName, spareKeyName, dataKeyName} {
			mustSucceed(t, os.Remove(d.dir.filePath(name)))
		}

		_, err := runRestore(t.Context(), opts.Config, listDiskSnapshots(opts.Config.Data)[0].Name)
		mustSucceed(t, err)
		mustSucceed(t, readInline(t, start(t, opts), "a"))
	})
}

// A snapshot is neither written nor restored through a symbolic link on the block disk.
func TestDiskSnapshotFollowsNoLink(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		d, outside := start(t, opts), filepath.Join(t.TempDir(), "outside")
		mustSucceed(t, updateDiskSnapshot(t, d, true), os.WriteFile(outside, []byte("mine"), 0o600),
			os.Symlink(outside, place.tempPath()), os.Symlink(outside, place.ownerPath()+".tmp"))
		mustSucceed(t, updateDiskSnapshot(t, d, true), d.StopWithShortTimeout())
		if content, err := os.ReadFile(outside); string(content) != "mine" {
			t.Errorf("the target of the links now has %d bytes: %v", len(content), err)
		}

		moved := filepath.Join(mount, "moved")
		mustSucceed(t, os.Rename(place.storePath(), moved), os.Symlink(moved, place.storePath()))
		_, err := runRestore(t.Context(), opts.Config, listDiskSnapshots(opts.Config.Data)[0].Name)
		if err == nil || !strings.Contains(err.Error(), "symbolic link") {
			t.Errorf("the restore of a link: %v", err)
		}
	})
}

// A node whose data directory becomes inaccessible while it runs keeps the snapshot (invariant 9).
func TestDiskSnapshotSurvivesFailingDataDir(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		d := start(t, opts)
		mustSucceed(t, updateDiskSnapshot(t, d, true), os.Rename(d.dir.path, d.dir.path+".gone"))
		err := updateDiskSnapshot(t, d, false)
		if mustSucceed(t, os.Rename(d.dir.path+".gone", d.dir.path)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("an update without the data directory: %v", err)
		}
		expectIntactSnapshot(t, d, place)
	})
}

// Even without a snapshot, an empty data directory takes over existing blocks only through a reset.
func TestNewNodeRefusesUsedBlockDir(t *testing.T) {
	opts := options(filepath.Join(t.TempDir(), "data"))
	opts.Config.Data.BlockDir, opts.Config.Metadata.DiskSnapshot = t.TempDir(), false
	d := start(t, opts)
	mustSucceed(t, d.disk.Write(t.Context(), block.Hash{255}, []byte("content")), d.StopWithShortTimeout())

	opts.Config.Data.Dir = t.TempDir()
	for attempt := range 2 {
		expectRefusal(t, opts, codeDataDirMissing)
		if attempt == 0 {
			mustSucceed(t, os.Rename(d.dir.filePath(keyName), filepath.Join(opts.Config.Data.Dir, keyName)))
		}
	}
	_, err := runReset(t.Context(), opts.Config, true)
	mustSucceed(t, err)
	opts.Dev, opts.Config.Peers.Listen = false, "127.0.0.1:0"
	_, err = start(t, opts).disk.Read(t.Context(), block.Hash{255}, nil)
	mustSucceed(t, err)
}

// A device often damages files before it fails. None of that reaches the snapshot on a block disk (invariant 9).
func TestDiskSnapshotIgnoresDamagedNodeFiles(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		mustSucceed(t, start(t, opts).StopWithShortTimeout())
		opts.Config.Data.Disks = []string{string(place)} // so that the node has both DISK and DISKS
		d := start(t, opts)
		putInline(t, d, "a")
		mustSucceed(t, os.WriteFile(d.dir.filePath(configName), []byte("[node]\nzone = \"a\"\n"), 0o600),
			updateDiskSnapshot(t, d, true))
		saved := checksumFiles(t, place.nodeDir())
		if len(saved) != len(nodeFileNames) {
			t.Fatalf("the snapshot has %d of %v", len(saved), nodeFileNames)
		}

		for _, name := range nodeFileNames {
			mustSucceed(t, os.WriteFile(d.dir.filePath(name), make([]byte, 40), 0o600))
		}
		mustSucceed(t, os.Truncate(filepath.Join(place.nodeDir(), keyName), 0), updateDiskSnapshot(t, d, true))
		if !maps.Equal(saved, checksumFiles(t, place.nodeDir())) {
			t.Error("the copies have changed, or the damaged one has not been repaired")
		}

		mustSucceed(t, d.StopWithShortTimeout(), os.RemoveAll(d.dir.path))
		followAdvice(t, opts, expectRefusal(t, opts, codeDataDirMissing))
		mustSucceed(t, readInline(t, start(t, opts), "a"))
	})
}

// A drain leaves the snapshot until it has a successor, and no setting deletes one that is held (invariant 6).
func TestDrainKeepsDiskSnapshot(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, a := diskSnapshotOptions(t, mount)
		b := diskSnapshot(filepath.Join(mount, "b"))
		allowUnmounted(t, string(b))
		run := func(update, wantA, wantB bool, disks ...string) {
			t.Helper()
			opts.Config.Data.Disks = disks
			d := start(t, opts)
			if update {
				mustSucceed(t, updateDiskSnapshot(t, d, true))
			}
			if a.exists() != wantA || b.exists() != wantB {
				t.Fatalf("a has a snapshot: %v, b: %v", a.exists(), b.exists())
			}
			mustSucceed(t, d.StopWithShortTimeout())
		}
		run(true, true, false, string(a))
		run(false, true, false, string(a)+"=0", string(b))

		hold := loadHold(opts.Config.Data)
		mustSucceed(t, hold.begin(nil, true))
		run(true, true, true, string(a)+"=0", string(b))
		opts.Config.Metadata.DiskSnapshot = false
		run(true, true, true, string(a)+"=0", string(b))

		// A snapshot that cannot be examined is not known to be absent.
		mustSucceed(t, os.Rename(a.storePath(), a.storePath()+".away"), os.Symlink(a.storePath(), a.storePath()))
		run(false, false, true, string(a)+"=0", string(b))
		if !hasAnyEntry(a.nodeDir(), keyName) {
			t.Fatal("a held snapshot was deleted after an error")
		}
		mustSucceed(t, os.Rename(a.storePath()+".away", a.storePath()))

		opts.Config.Metadata.DiskSnapshot = true
		mustSucceed(t, hold.release())
		run(true, false, true, string(a)+"=0", string(b))
	})
}

// Switching the snapshot off is a statement about this node's metadata. Another node's may have no other copy.
func TestDisabledDiskSnapshotSparesThatOfAnotherNode(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		d := start(t, opts)
		mustSucceed(t, updateDiskSnapshot(t, d, true), d.StopWithShortTimeout())
		mustSucceed(t, os.WriteFile(place.ownerPath(), []byte("cluster 01\nnode 02\n"), 0o600))

		opts.Config.Metadata.DiskSnapshot = false
		start(t, opts)
		if !place.exists() {
			t.Error("the snapshot of another node was deleted")
		}
	})
}

func TestDiskSnapshotReclaimsTemporaryFile(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		d := start(t, opts)
		mustSucceed(t, updateDiskSnapshot(t, d, true), os.WriteFile(place.tempPath(), make([]byte, 20<<20), 0o600))
		mustSucceed(t, updateDiskSnapshot(t, d, true))
	})
}

// sleeplessEnv makes a watchdog give up on an operation as soon as it begins to watch it.
type sleeplessEnv struct{ rt.Env }

func (sleeplessEnv) Sleep(ctx context.Context, _ time.Duration) error { return ctx.Err() }

// A disk that hangs during an update, here on a named pipe, does not prevent a snapshot on another disk.
func TestDiskSnapshotLeavesHungDisk(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		for _, name := range []string{"OWNER.tmp", "OWNER", "node/FORMAT"} {
			opts, _ := diskSnapshotOptions(t, mount)
			root := filepath.Join(mount, filepath.Base(name))
			hung, other := diskSnapshot(root+"-a"), diskSnapshot(root+"-b")
			opts.Config.Data.Disks, opts.Config.Data.BlockDir = []string{string(hung), string(other)}, ""
			opts.Config.Data.Reserve = 1 << 20
			d := start(t, opts)
			if mustSucceed(t, updateDiskSnapshot(t, d, true)); other.exists() {
				hung, other = other, hung
			}

			s, path := d.disk.snapshotter.Load(), filepath.Join(hung.dir(), name)
			s.mu.Lock()
			s.watchdogs[hung] = stall.NewWatchdog(sleeplessEnv{d.env}, nil)
			s.mu.Unlock()
			mustSucceed(t, os.RemoveAll(path), syscall.Mkfifo(path, 0o600))
			done := make(chan error, 1)
			go func() {
				_ = updateDiskSnapshot(t, d, true)
				done <- updateDiskSnapshot(t, d, false)
			}()
			select {
			case err := <-done:
				mustSucceed(t, err)
			case <-time.After(waitMax):
				t.Fatalf("the update waits for %s", name)
			}
			expectIntactSnapshot(t, d, other)

			pipe, err := os.OpenFile(path, os.O_RDWR, 0)
			mustSucceed(t, err, os.RemoveAll(path), pipe.Close())
		}
	})
}

// The verification refuses a copy that differs, and leaves a disk that hangs. Once that disk is back, its snapshot
// gives way to blocks again.
func TestDiskSnapshotVerifiesCopy(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		d := start(t, opts)
		mustSucceed(t, updateDiskSnapshot(t, d, true))
		s := d.disk.snapshotter.Load()
		path := place.tempPath()
		content := make([]byte, 2<<20)
		s.mu.Lock()
		defer s.mu.Unlock()
		w := diskSnapshotWriter{diskSnapshotter: s, ctx: t.Context(), target: place}
		w.written.Write(content)
		mustSucceed(t, os.WriteFile(path, content, 0o600), w.verifyCopy())
		content[len(content)-1] ^= 1
		mustSucceed(t, os.WriteFile(path, content, 0o600))
		if err := w.verifyCopy(); !errors.Is(err, ErrSnapshotDamaged) {
			t.Errorf("with a flipped bit: %v", err)
		}

		responsive := s.watchdogs[place]
		s.watchdogs[place] = stall.NewWatchdog(sleeplessEnv{d.env}, nil)
		mustSucceed(t, os.Remove(path), syscall.Mkfifo(path, 0o600))
		if err := w.verifyCopy(); !errors.Is(err, stall.ErrHung) {
			t.Errorf("on a hung disk: %v", err)
		}
		s.measure()

		pipe, err := os.OpenFile(path, os.O_RDWR, 0)
		mustSucceed(t, err, os.Remove(path), pipe.Close())
		s.watchdogs[place] = responsive
		if _, err := s.reconcileDisks(); err != nil || !d.disk.hasDiskSnapshot() {
			t.Errorf("the snapshot is not counted after the hang: %v", err)
		}
	})
}
