package datadir

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/system/sched"
)

// addUnknownField adds a field to the row of an object in the store of a stopped node.
func addUnknownField(t *testing.T, opts NodeOptions, object string) {
	t.Helper()
	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(taskTimeout)
	store, err := bolt.Open(env, filepath.Join(opts.Config.Data.Dir, metadataName), bolt.DefaultOptions())
	if err != nil {
		t.Fatal(err)
	}
	err = store.Update(t.Context(), func(w kv.Writer) error {
		for _, key := range kv.Keys(w, []byte{rowkey.First}, nil) {
			if replica.TableID(rowkey.Table(key)) != replica.Object || !bytes.HasSuffix(key, []byte(object)) {
				continue
			}
			kind := codec.Kind(w.Get(key)[0])
			record, err := codec.Load[map[int]any](w.Get(key), kind)
			if err != nil {
				return err
			}
			row := append(record[1].([]byte), 0x18, 99, 1) // key 99, value 1
			row[0]++                                       // the number of fields
			record[1] = row
			sealed, err := codec.Seal(kind, 1, record)
			w.Put(key, sealed)
			return err
		}
		return errors.New("no such row")
	})
	if err = errors.Join(err, merkle.Drop(t.Context(), store), store.Close()); err != nil {
		t.Fatal(err)
	}
}

// A node with an unsupported row serves other objects, keeps the row, and does not blame its disk.
func TestUnsupportedRowIsReported(t *testing.T) {
	opts := newPopulatedStore(t)
	addUnknownField(t, opts, "small")
	d := start(t, opts)
	ctx := t.Context()
	s3, err := minio.New(strings.TrimPrefix(d.S3URL, "http://"), &minio.Options{
		Creds:      credentials.NewStaticV4(d.KeyID, d.Secret, ""),
		Region:     "us-east-1",
		MaxRetries: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s3.StatObject(ctx, devBucket, "large", minio.StatObjectOptions{}); err != nil {
		t.Error(err)
	}
	_, err = s3.StatObject(ctx, devBucket, "small", minio.StatObjectOptions{})
	if minio.ToErrorResponse(err).StatusCode != 503 {
		t.Errorf("HEAD: %v", err)
	}
	if s3.RemoveObject(ctx, devBucket, "small", minio.RemoveObjectOptions{}) == nil {
		t.Error("the object was deleted")
	}
	_, status := get(t, overSocket(d), "http://admin/v1/status")
	if !strings.Contains(status, "unknown key 99") || strings.Contains(status, "is damaged") {
		t.Errorf("status: %s", status)
	}
	if err := d.StopWithShortTimeout(); err != nil {
		t.Fatal(err)
	}
	if faults := faultsOf(t, opts.Config); len(faults) != 1 || !strings.Contains(faults[0], "unknown key 99") {
		t.Errorf("check: %q", faults)
	}
}
