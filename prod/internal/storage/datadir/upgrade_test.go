package datadir

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir/internal/freespace"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/refusal"
)

// TestSnapshotBeforeUpgrade checks that the first start of a different version takes a snapshot, that the
// last two are kept, and that restoring one returns to the state before that version.
func TestSnapshotBeforeUpgrade(t *testing.T) {
	opts := options(t.TempDir())
	var list []MetadataSnapshot
	for _, c := range []struct {
		version, bucket string
		snapshots       int
	}{
		{version: "1", bucket: "first", snapshots: 0},
		{version: "1", bucket: "again", snapshots: 0},
		{version: "2", bucket: "second", snapshots: 1},
		{version: "3", bucket: "third", snapshots: 2},
		{version: "4", bucket: "fourth", snapshots: 2},
	} {
		opts.Version = c.version
		d := start(t, opts)
		err := s3Client(t, d).MakeBucket(t.Context(), c.bucket, minio.MakeBucketOptions{})
		if err != nil {
			t.Fatal(err)
		}
		d.StopWithShortTimeout()
		if list, err = ListSnapshots(opts.Config.Data.Dir); err != nil || len(list) != c.snapshots {
			t.Fatalf("%+v: %v, %v", c, list, err)
		}
	}
	if _, err := runRestore(t.Context(), opts.Config, list[1].Name); err != nil {
		t.Fatal(err)
	}
	client := s3Client(t, start(t, opts))
	for name, want := range map[string]bool{"third": true, "fourth": false} {
		if got, err := client.BucketExists(t.Context(), name); got != want || err != nil {
			t.Errorf("bucket %s exists: %v, %v", name, got, err)
		}
	}
}

// At a quota, the snapshot takes the space of the ballast before that of other snapshots.
func TestUpgradeSnapshotAtQuota(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Metadata.SnapshotEvery = 0
	d := start(t, opts)
	mustSucceed(t, newTestSnapshotter(d).takeSnapshot(t.Context()))
	for _, c := range []struct {
		room      int64
		want      refusal.Code
		snapshots int
	}{{room: 0, want: codeUpgradeSnapshot, snapshots: 1}, {room: freespace.BallastMax / 2, snapshots: 2}} {
		// The jobs of the running node must not see this ballast and its quota.
		path := filepath.Join(t.TempDir(), freespace.BallastName)
		mustSucceed(t, os.WriteFile(path, []byte{0}, 0o600))
		st := &Storage{
			opts:      d.dir.opts,
			log:       d.Storage.log,
			dir:       d.dir,
			env:       d.env,
			kv:        d.kv,
			hold:      d.hold,
			recorder:  &runRecorder{store: d.kv},
			snapshots: d.dir.newSnapshotSpace(d.hold),
			ballast:   freespace.NewBallast(filepath.Dir(path), d.Storage.log),
		}
		quota := st.ballast.Quota
		st.opts.Version = "new"
		st.snapshots.env = d.env
		st.snapshots.quota = quota
		quota.ProbeSpace = func(_ string, limit int64) (int64, error) {
			if sumFileSizes(path) > 0 {
				return 0, nil
			}
			return min(limit, c.room), nil
		}
		quota.NoteError(syscall.EDQUOT)

		err := st.snapshotBeforeUpgrade(t.Context())
		list, _ := ListSnapshots(d.dir.path)
		if refusal.CodeOf(err) != c.want || len(list) != c.snapshots || !quota.IsReached() {
			t.Errorf("%+v: error %v, snapshots %v, quota reached %t", c, err, list, quota.IsReached())
		}
	}
}

// The check before a restart runs beside the old process, and must predict whether the new one finds room for its
// snapshot.
func TestRestartCheckKnowsUpgradeSnapshot(t *testing.T) {
	const noRoom = 1 << 60
	space, err := new(diskfs.Quota).MeasureSpace(t.TempDir(), -1)
	mustSucceed(t, err)
	for name, tt := range map[string]struct {
		version   string
		reserve   config.Size
		snapshots int
		want      refusal.Code
	}{
		"an upgrade":              {version: "new", snapshots: 1},
		"an upgrade without room": {version: "new", reserve: noRoom, snapshots: 1, want: codeUpgradeSnapshot},
		"the same, as advised":    {version: "new", reserve: noRoom},
		"a full node":             {version: "new", reserve: config.Size(space.Free + space.Free/20), snapshots: 1},
		"a restart without room":  {version: "test", reserve: noRoom, snapshots: 1},
	} {
		d := start(t, options(t.TempDir()))
		next := d.opts
		next.Version = tt.version
		next.Config.Data.Reserve = tt.reserve
		next.Config.Metadata.Snapshots = tt.snapshots
		checked := runConfigCheck(t.Context(), next)
		mustSucceed(t, d.StopWithShortTimeout())
		d, err := tryStart(t.Context(), next)
		if err == nil {
			mustSucceed(t, d.StopWithShortTimeout())
		}
		if refusal.CodeOf(checked) != tt.want || refusal.CodeOf(err) != tt.want || (checked == nil) != (err == nil) {
			t.Errorf("%s: check: %v\nstart: %v", name, checked, err)
		}
	}
}
