package datadir

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/block"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/pack"
)

// newTestSnapshotter returns the snapshots of a daemon, with a job of their own.
func newTestSnapshotter(d *testNode) *snapshotter {
	s := d.newSnapshotter(job.NewRegistry(d.env))
	s.interval = time.Hour
	s.keep = 3
	s.pause = 0
	s.noSync = true
	return s
}

// snapshotBytes returns the total size of the snapshots in a data directory.
func snapshotBytes(data string) int64 {
	list, _ := ListSnapshots(data)
	return totalSize(list)
}

// listSnapshotNames lists the snapshots in a data folder.
func listSnapshotNames(t *testing.T, data string) (names []string) {
	t.Helper()
	list, err := ListSnapshots(data)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range list {
		names = append(names, s.Name)
	}
	return names
}

// Snapshots that are dated after the clock, because it was ahead or has restarted in 1970, neither delay the next
// snapshot nor outlive it.
func TestSnapshotsAfterClockWasSetBack(t *testing.T) {
	d := start(t, options(filepath.Join(t.TempDir(), "data")))
	s, dir := newTestSnapshotter(d), filepath.Join(d.dir.path, snapshotsName)
	err := createPrivateDir(dir)
	for i := range s.keep {
		name := time.Now().UTC().AddDate(56, 0, i).Format(snapshotTimeFormat) + snapshotSuffix
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	if delay := s.nextDelay(); delay != s.tuning.SnapshotRetry {
		t.Errorf("the next snapshot is due in %v, want %v", delay, s.tuning.SnapshotRetry)
	}
	for range s.keep + 1 {
		before := listSnapshotNames(t, d.dir.path)
		if err := s.takeSnapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		after := listSnapshotNames(t, d.dir.path)
		if len(after) != 3 || after[0] != before[1] || after[1] != before[2] {
			t.Fatalf("a snapshot changed %v to %v, want the first removed and a new one last", before, after)
		}
	}
	if delay := s.nextDelay(); delay <= s.tuning.SnapshotRetry || delay > s.interval {
		t.Errorf("the next snapshot is due in %v, want about %v", delay, s.interval)
	}
}

// TestSnapshots takes more snapshots than are kept, during concurrent writes, and verifies the remaining
// ones.
func TestSnapshots(t *testing.T) {
	opts := options(filepath.Join(t.TempDir(), "data"))
	d := start(t, opts)
	ctx, s := context.Background(), newTestSnapshotter(d)
	if s.nextDelay() != s.tuning.SnapshotRetry {
		t.Errorf("the first is due in %v", s.nextDelay())
	}
	s.verify = func(ctx context.Context, path, valueDir string) error {
		if state := s.job.State(); state.Done >= state.Total {
			t.Errorf("the job seems finished before the snapshot is checked: %+v", state)
		}
		return d.checkSnapshotQuickly(ctx, path, valueDir)
	}
	stop, stopped := make(chan struct{}), make(chan error)
	client := s3Client(t, d)
	go func() {
		var err error
		for err == nil {
			select {
			case <-stop:
				stopped <- nil
				return
			default:
				_, err = client.PutObject(ctx, devBucket, "key", strings.NewReader("content"), 7,
					minio.PutObjectOptions{})
			}
		}
		stopped <- err
	}()
	left := filepath.Join(d.dir.path, snapshotsName, "2020-01-01T00-00-00.000Z.db.tmp")
	for i := range 5 {
		if err := s.takeSnapshot(ctx); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			os.WriteFile(left, nil, 0o600)
		}
	}
	close(stop)
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
	if err := removeSnapshotLeftovers(d.dir.path, d.hold); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(left); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("what a crash left behind is still there: %v", err)
	}
	if n := listSnapshotNames(t, d.dir.path); len(n) != 3 {
		t.Errorf("%v, want 3", n)
	}
	for _, name := range listSnapshotNames(t, d.dir.path) {
		path := filepath.Join(d.dir.path, snapshotsName, name+snapshotSuffix)
		if lost, err := d.dir.verifySnapshot(ctx, d.env, path); err != nil || lost > 0 {
			t.Errorf("%s: %v", name, err)
		}
	}
	if due := s.nextDelay(); due < 50*time.Minute || due > time.Hour {
		t.Errorf("the next is due in %v", due)
	}
	if state := s.job.State(); state.Done == 0 || state.Done < state.Total || state.Passes != 4 {
		t.Errorf("the job is at %+v", state)
	}
	if f := d.describe(ctx); f.SnapshotBytes < 3*4096 {
		t.Errorf("status counts %d bytes", f.SnapshotBytes)
	}
	s.space = &snapshotSpace{
		env:               d.env,
		dataDir:           d.dir.path,
		free:              func() (int64, error) { return 0, nil },
		hold:              d.hold,
		removedValueFiles: d.kv.RemovedValueFiles,
	}
	if err := s.takeSnapshot(ctx); !errors.Is(err, block.ErrDiskFull) {
		t.Errorf("without room: %v", err)
	}
	ended, cancel := context.WithCancel(ctx)
	cancel()
	s.space = d.snapshots
	err := s.writeSnapshot(ended, filepath.Join(t.TempDir(), "copy"))
	if err == nil || !strings.Contains(err.Error(), context.Canceled.Error()) { // bbolt wraps no errors
		t.Error("a snapshot goes on when the node stops")
	}
}

// TestSnapshotJob checks that the snapshot job exists by default, but not if snapshots are disabled.
func TestSnapshotJob(t *testing.T) {
	opts := options(filepath.Join(t.TempDir(), "data"))
	d := start(t, opts)
	if d.node.Jobs().Find("metadata-snapshot") == nil {
		t.Error("there is no such job")
	}
	d.StopWithShortTimeout()
	opts.Config.Metadata.Snapshots = 0
	d = start(t, opts)
	if d.node.Jobs().Find("metadata-snapshot") != nil {
		t.Error("there is such a job though none are to be kept")
	}
}

// readNodeKey returns the record of a stopped node's store identity.
func readNodeKey(t *testing.T, data string) (raw []byte) {
	t.Helper()
	_, err := bolt.CheckFile(filepath.Join(data, metadataName), bolt.Options{}, func(r kv.Reader) error {
		raw = bytes.Clone(r.Get([]byte(keyspace.StoreIdentity)))
		return nil
	})
	if err != nil || raw == nil {
		t.Fatalf("%x, %v", raw, err)
	}
	return raw
}

// findStoredKeys reports which of the keys a --dev store has.
func findStoredKeys(t *testing.T, d *testNode, keys ...string) (found string) {
	t.Helper()
	for _, key := range keys {
		o, err := s3Client(t, d).GetObject(context.Background(), devBucket, key, minio.GetObjectOptions{})
		if err != nil {
			t.Fatal(err)
		}
		var b bytes.Buffer
		if _, err := b.ReadFrom(o); err == nil && b.String() == key {
			found += key
		}
	}
	return found
}

// TestRestore restores a snapshot, and then restores the store that it replaced.
func TestRestore(t *testing.T) {
	opts := options(filepath.Join(t.TempDir(), "data"))
	data, ctx := opts.Config.Data.Dir, context.Background()
	d := start(t, opts)
	put := func(key string) {
		t.Helper()
		if _, err := s3Client(t, d).PutObject(ctx, devBucket, key, strings.NewReader(key), 1,
			minio.PutObjectOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	put("a")
	if err := newTestSnapshotter(d).takeSnapshot(ctx); err != nil {
		t.Fatal(err)
	}
	put("b")
	name := listSnapshotNames(t, data)[0]
	if _, err := runRestore(ctx, opts.Config, name); !errors.Is(err, ErrInUse) {
		t.Errorf("restore of a running node: %v", err)
	}
	d.StopWithShortTimeout()
	if _, err := runRestore(ctx, opts.Config, "yesterday"); !errors.Is(err, ErrNoSnapshot) ||
		!strings.Contains(err.Error(), name) {
		t.Errorf("restore of nothing: %v", err)
	}
	before := readNodeKey(t, data)
	done, err := runRestore(ctx, opts.Config, name)
	if err != nil || done.MissingBlocks != 0 || done.Replaced == "" {
		t.Fatalf("%+v, %v", done, err)
	}
	if bytes.Equal(readNodeKey(t, data), before) {
		t.Error("the restored store has the identity of the one before")
	}
	if faults := faultsOf(t, opts.Config); len(faults) > 0 {
		t.Errorf("the restored store: %q", faults)
	}
	d = start(t, opts)
	if found := findStoredKeys(t, d, "a", "b"); found != "a" {
		t.Errorf("after the restore there is %q", found)
	}
	d.StopWithShortTimeout()
	kept := strings.TrimSuffix(filepath.Base(done.Replaced), snapshotSuffix)
	if _, err = runRestore(ctx, opts.Config, kept); err != nil {
		t.Fatal(err)
	}
	d = start(t, opts)
	if found := findStoredKeys(t, d, "a", "b"); found != "ab" {
		t.Errorf("after the way back there is %q", found)
	}
	d.StopWithShortTimeout()
}

// TestRestoreForgetsBlocks checks that a restore drops the records of blocks missing from the disk, and
// rejects a damaged snapshot.
func TestRestoreForgetsBlocks(t *testing.T) {
	opts := newPopulatedStore(t)
	data, ctx := opts.Config.Data.Dir, context.Background()
	d := start(t, opts)
	if err := newTestSnapshotter(d).takeSnapshot(ctx); err != nil {
		t.Fatal(err)
	}
	d.StopWithShortTimeout()
	name := listSnapshotNames(t, data)[0]
	blocks, err := diskfs.LocateBlocks(filepath.Join(data, blocksName))
	if err != nil || len(blocks) == 0 {
		t.Fatal(blocks, err)
	}
	if last := blocks[len(blocks)-1]; last.Offset == 0 {
		mustSucceed(t, os.Remove(last.Path))
	} else {
		mustSucceed(t, os.Truncate(last.Path, last.Offset-pack.HeaderSize))
	}
	if done, err := runRestore(ctx, opts.Config, name); err != nil || done.MissingBlocks != 1 {
		t.Errorf("%+v, %v", done, err)
	}
	found, err := runCheck(ctx, opts.Config, CheckOptions{Content: true})
	if err != nil || found.Faulty != 0 || found.Blocks.Missing != 1 {
		t.Errorf("%+v, %v", found, err)
	}
	path := filepath.Join(data, snapshotsName, name+snapshotSuffix)
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	clear(raw[2*4096:])
	if err := os.WriteFile(path, raw, 0o600); err != nil {
		t.Fatal(err)
	}
	before := readNodeKey(t, data)
	if _, err := runRestore(ctx, opts.Config, name); !errors.Is(err, ErrSnapshotDamaged) {
		t.Errorf("restore of a damaged snapshot: %v", err)
	}
	if !bytes.Equal(readNodeKey(t, data), before) {
		t.Error("the store was replaced by a damaged one")
	}
}

// A restore that dies before its last rename has already listed the present store as a replaced one. That must not
// change with the node, whose value files it would then lack (invariant 4).
func TestStartAfterInterruptedRestore(t *testing.T) {
	const name = replacedPrefix + "2020-01-01T00-00-00.000Z"
	first := start(t, options(t.TempDir()))
	putInline(t, first, "old")
	mustSucceed(t, first.watchStore())
	for _, hasRoom := range []bool{true, false} {
		opts := options(copyDataDir(t, first.dir.path)) // as after a kill, with a log
		dir := &dataDir{path: opts.Config.Data.Dir}
		mustSucceed(t, dir.preserveCurrentStore(snapshotPath(dir.path, name)))
		before := checksumFiles(t, dir.filePath(snapshotsName))
		if !hasRoom {
			opts.Config.Data.Reserve, before = 1<<60, nil
		}

		d := start(t, opts)
		mustSucceed(t, readInline(t, d, "old"))
		deleteAndCompact(t, d, "old")
		mustSucceed(t, d.StopWithShortTimeout())
		if !maps.Equal(before, checksumFiles(t, dir.filePath(snapshotsName))) {
			t.Errorf("with room: %v: the replaced store has changed with the node", hasRoom)
		}
		if hasRoom {
			_, err := runRestore(t.Context(), opts.Config, name)
			mustSucceed(t, err, readInline(t, start(t, opts), "old"))
		}
	}
}

// A restore preserves the store itself, and not a symbolic link to it, which may lead nowhere from another directory.
func TestRestorePreservesLinkedStore(t *testing.T) {
	for _, isLinked := range []bool{false, true} {
		opts := options(t.TempDir())
		d := start(t, opts)
		name, err := d.takeSnapshot(t.Context())
		putKeys(t, d, "later")
		mustSucceed(t, err, d.StopWithShortTimeout())
		if isLinked {
			store := d.dir.filePath(metadataName)
			mustSucceed(t, os.Rename(store, d.dir.filePath("moved")), os.Symlink("moved", store))
		}

		result, err := runRestore(t.Context(), opts.Config, name)
		mustSucceed(t, err)
		replaced := strings.TrimSuffix(filepath.Base(result.Replaced), snapshotSuffix)
		_, err = runRestore(t.Context(), opts.Config, replaced)
		if err != nil || findStoredKeys(t, start(t, opts), "later") != "later" {
			t.Errorf("linked: %v: going back has failed: %v", isLinked, err)
		}
	}
}
