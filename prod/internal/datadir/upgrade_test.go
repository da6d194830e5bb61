package datadir

import (
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/prod/internal/config"
	"granary/prod/internal/refusal"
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

// The check before a restart runs beside the old process, and must predict whether the new one finds room for its
// snapshot.
func TestRestartCheckKnowsUpgradeSnapshot(t *testing.T) {
	const noRoom = 1 << 60
	for name, tt := range map[string]struct {
		version   string
		reserve   config.Size
		snapshots int
		want      refusal.Code
	}{
		"an upgrade":              {version: "new", snapshots: 1},
		"an upgrade without room": {version: "new", reserve: noRoom, snapshots: 1, want: codeUpgradeSnapshot},
		"the same, as advised":    {version: "new", reserve: noRoom},
		"a restart without room":  {version: "test", reserve: noRoom, snapshots: 1},
	} {
		d := start(t, options(t.TempDir()))
		next := d.opts
		next.Version, next.Config.Data.Reserve, next.Config.Metadata.Snapshots = tt.version, tt.reserve, tt.snapshots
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
