package datadir

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/node"
	"granary/prod/internal/storage/bolt"
)

// inlineContent is small enough for the metadata store, and large enough for a value file.
var inlineContent = strings.Repeat("0123456789", 3000)

func putInline(t *testing.T, d *testNode, keys ...string) {
	t.Helper()
	for _, key := range keys {
		if _, err := s3Client(t, d).PutObject(t.Context(), devBucket, key, strings.NewReader(inlineContent),
			int64(len(inlineContent)), minio.PutObjectOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

func readInline(t *testing.T, d *testNode, key string) error {
	o, err := s3Client(t, d).GetObject(t.Context(), devBucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	got, err := io.ReadAll(o)
	if err == nil && string(got) != inlineContent {
		t.Errorf("%s has the wrong content", key)
	}
	return err
}

func deleteAndCompact(t *testing.T, d *testNode, keys ...string) {
	t.Helper()
	var err error
	client := s3Client(t, d)
	for _, key := range keys {
		err = errors.Join(err, client.RemoveObject(t.Context(), devBucket, key, minio.RemoveObjectOptions{}))
	}
	for range 2 { // the first call waits for further deletions
		err = errors.Join(err, d.kv.Compact(t.Context(), func(context.Context, int64) error { return nil }))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Snapshots restore after compaction has removed their value files from the store, and shared files count once.
func TestSnapshotsOutliveCompaction(t *testing.T) {
	for _, link := range []bool{true, false} {
		opts := options(t.TempDir())
		d := start(t, opts)
		data, s := d.dir.path, newTestSnapshotter(d)
		type charged struct{ ifLinked, ifCopied int } // the values that count towards the size of the snapshots
		expectValues := func(c charged) {
			t.Helper()
			want := c.ifCopied
			if link {
				want = c.ifLinked
			}
			files, _ := listSnapshotFiles(data)
			if got := int(snapshotBytes(data)-totalSize(files)) / len(inlineContent); got != want {
				t.Errorf("link %v: the snapshots are charged for %d values, want %d", link, got, want)
			}
		}
		putInline(t, d, "a", "b", "c")
		s.canLink = link
		for range 2 {
			name, err := s.nextName()
			if err = errors.Join(err, createPrivateDir(d.dir.filePath(snapshotsName)),
				s.writeSnapshot(t.Context(), snapshotPath(data, name))); err != nil {
				t.Fatal(err)
			}
		}
		expectValues(charged{ifLinked: 0, ifCopied: 6})
		deleteAndCompact(t, d, "a", "b")
		d.StopWithShortTimeout() // a background job's read transaction may still have needed the old file
		d = start(t, opts)
		expectValues(charged{ifLinked: 3, ifCopied: 6})
		putInline(t, d, "d")

		// The third name is that of the store which the first restore replaces.
		for i, key := range []string{"a", "b", "d"} {
			d.StopWithShortTimeout()
			done, err := runRestore(t.Context(), opts.Config, listSnapshotNames(t, data)[i])
			d = start(t, opts)
			if err = errors.Join(err, readInline(t, d, key)); err != nil || done.DamagedValues > 0 {
				t.Errorf("link %v: %+v, %v", link, done, err)
			}
		}
	}
}

// A lost value file costs only its own objects. While the store needs it, snapshots fail instead of displacing the
// complete ones.
func TestLostValueFile(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Metadata.Snapshots = 1
	d := start(t, opts)
	putInline(t, d, "lost")
	name, err := d.takeSnapshot(t.Context())
	d.StopWithShortTimeout()
	mustSucceed(t, err, os.RemoveAll(d.dir.filePath(metadataName+bolt.ValueDirSuffix)))
	if len(faultsOf(t, opts.Config)) == 0 {
		t.Error("check finds no fault")
	}
	d = start(t, opts)
	putInline(t, d, "kept")
	if _, err := d.takeSnapshot(t.Context()); !errors.Is(err, bolt.ErrValueFileMissing) {
		t.Errorf("a snapshot without a value file: %v", err)
	}
	expectStatusText(t, d, "snapshot failed", true)
	if names := listSnapshotNames(t, d.dir.path); !slices.Equal(names, []string{name}) {
		t.Errorf("snapshots %v, want %s", names, name)
	}

	deleteAndCompact(t, d, "lost")
	name, err = d.takeSnapshot(t.Context())
	mustSucceed(t, err, readInline(t, d, "kept"))
	expectStatusText(t, d, "snapshot failed", false)

	// A snapshot that loses a value file later can still be restored, but only after a confirmation.
	d.StopWithShortTimeout()
	mustSucceed(t, os.RemoveAll(snapshotPath(d.dir.path, name)+bolt.ValueDirSuffix))
	restore := func(isConfirmed bool) (RestoreResult, error) {
		return runOffline(t.Context(), Options{Config: opts.Config}, func(in *Inspection) (RestoreResult, error) {
			confirm := func(string) bool { return isConfirmed }
			return in.RestoreSnapshot(t.Context(), name, RestoreOptions{ConfirmIncomplete: confirm})
		})
	}
	before := checksumFiles(t, d.dir.path)
	if _, err := restore(false); !errors.Is(err, ErrSnapshotIncomplete) {
		t.Errorf("without a confirmation: %v", err)
	}
	after := checksumFiles(t, d.dir.path)
	after[d.dir.filePath(lockName)] = before[d.dir.filePath(lockName)] // it describes its latest holder
	if !maps.Equal(before, after) {
		t.Error("the refused restore has changed the data directory")
	}
	if done, err := restore(true); err != nil || done.DamagedValues != 1 {
		t.Errorf("%+v, %v", done, err)
	}
}

func TestSnapshotSchedule(t *testing.T) {
	d := start(t, options(t.TempDir()))
	s := newTestSnapshotter(d)
	s.interval = time.Nanosecond

	// A store of its own keeps the node's background writes out of the test.
	opts := bolt.DefaultOptions()
	opts.Fsync, opts.IsBookkeeping = false, node.IsBookkeepingKey
	var err error
	if s.kv, err = bolt.Open(d.env, d.dir.filePath("other.db"), opts); err != nil {
		t.Fatal(err)
	}
	defer s.kv.Close()
	s.verify = func(context.Context, string, string) error { return nil } // this is no store of a node
	type snapshots struct {
		hasNew bool
		count  int
	}
	writeAndExpect := func(when, key string, want snapshots) {
		t.Helper()
		before := listSnapshotNames(t, s.dataDir)
		err := s.kv.Update(t.Context(), func(w kv.Writer) error { w.Put([]byte(key), nil); return nil })
		err = errors.Join(err, s.takeSnapshotIfDue(t.Context()))
		after := listSnapshotNames(t, s.dataDir)
		if err != nil || len(after) != want.count || slices.Contains(before, after[want.count-1]) == want.hasNew {
			t.Fatalf("%s: %v became %v: %v", when, before, after, err)
		}
	}

	const row, clock = "\x80row", keyspace.ClockCeiling
	for _, kept := range []int{1, 2, 3, 3} {
		writeAndExpect("changed", row, snapshots{hasNew: true, count: kept})
	}
	for _, kept := range []int{2, 1, 1} {
		writeAndExpect("idle", clock, snapshots{hasNew: false, count: kept})
	}
	if err := removeSnapshot(s.dataDir, s.lastName); err != nil {
		t.Fatal(err)
	}
	writeAndExpect("idle without a snapshot", clock, snapshots{hasNew: true, count: 1})
	s.tuning.LargeSnapshotBytes = 1
	writeAndExpect("large", row, snapshots{hasNew: false, count: 1})
	if s.untilDue().Round(time.Hour) != 6*time.Hour {
		t.Errorf("the next snapshot of a large store is due in %v", s.untilDue())
	}
}

func TestSnapshotListingFollowsDirectory(t *testing.T) {
	data, now := t.TempDir(), time.Now()
	dir := filepath.Join(data, snapshotsName)
	mustSucceed(t, os.Mkdir(dir, 0o700))
	var listing snapshotListing
	for i, step := range []struct { // each adds a snapshot
		name string
		age  time.Duration // of the directory's modification time
		want int
	}{
		{"the first listing", time.Hour, 1},
		{"the same old time", time.Hour, 1},
		{"another time", -time.Hour, 3},
		{"the same time, which is not old", -time.Hour, 4},
	} {
		name := time.Unix(int64(i), 0).UTC().Format(snapshotTimeFormat) + snapshotSuffix
		mustSucceed(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600), os.Chtimes(dir, now, now.Add(-step.age)))
		if got := len(listing.listFiles(data)); got != step.want {
			t.Errorf("%s: %d snapshots, want %d", step.name, got, step.want)
		}
	}
}
