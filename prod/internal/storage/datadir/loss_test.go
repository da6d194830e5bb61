package datadir

import (
	"os"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"granary/prod/internal/storage/bolt"
)

// A single node that has lost a value file lists the lost data, and takes snapshots again after the cleanup.
func TestCleanUpAfterLostValueFile(t *testing.T) {
	opts := options(t.TempDir())
	d := start(t, opts)
	mustSucceed(t, s3Client(t, d).EnableVersioning(t.Context(), devBucket))
	putInline(t, d, "deleted", "discarded")
	d.StopWithShortTimeout()
	mustSucceed(t, os.RemoveAll(d.dir.filePath(metadataName+bolt.ValueDirSuffix)))

	d = start(t, opts)
	client := s3Client(t, d)
	_, page := get(t, overSocket(d), "http://x/v1/lost")
	if strings.Count(page, `"lost"`) != 2 || !strings.Contains(page, `"discarded"`) {
		t.Errorf("the first page of lost data: %s", page)
	}
	expectStatusText(t, d, "rows-lost", true)

	versions := minio.ListObjectsOptions{Prefix: "deleted", WithVersions: true}
	for o := range client.ListObjects(t.Context(), devBucket, versions) {
		mustSucceed(t, o.Err,
			client.RemoveObject(t.Context(), devBucket, o.Key, minio.RemoveObjectOptions{VersionID: o.VersionID}))
	}
	if _, err := d.takeSnapshot(t.Context()); err == nil {
		t.Error("a snapshot succeeded although a row is lost")
	}
	resp, err := overSocket(d).Post("http://x/v1/lost/discard", "application/json", strings.NewReader(`{"yes":true}`))
	mustSucceed(t, err)
	mustSucceed(t, resp.Body.Close())
	_, err = d.takeSnapshot(t.Context())
	mustSucceed(t, err)

	d.StopWithShortTimeout()
	if faults := faultsOf(t, opts.Config); len(faults) > 0 {
		t.Errorf("check finds %q", faults)
	}
}
