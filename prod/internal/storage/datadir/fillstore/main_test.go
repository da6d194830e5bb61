//go:build linux

package main

import (
	"bytes"
	"encoding/binary"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/lib/golden"
	"granary/core/store/block"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
	"granary/prod/internal/storage/datadir"
	"granary/prod/internal/storage/pack"
	"granary/sim/testtier"
)

// withNode runs a node while f uses it.
func withNode(t *testing.T, c config.Config, f func(*minio.Client)) {
	d := golden.Must(daemon.Start(t.Context(), daemon.Options{Config: c, Dev: true, Version: "test", Log: io.Discard}))
	defer func() {
		if err := d.Stop(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	key := d.DevCredentials()
	f(golden.Must(minio.New(strings.TrimPrefix(d.S3URL(), "http://"),
		&minio.Options{Creds: credentials.NewStaticV4(key.KeyID, key.Secret, ""), Region: "us-east-1"})))
}

func TestFilledStore(t *testing.T) {
	testtier.SkipSlow(t)
	o := options{data: t.TempDir(), bucket: daemon.DevBucket, photos: 600, readable: 3, small: 500}
	if !pack.IsSupported(o.data) {
		t.Skip("the temporary directory does not support packs")
	}
	ctx, c := t.Context(), config.Default()
	c.Data.Dir = o.data
	c.S3.Listen = "127.0.0.1:0"
	c.Data.Fsync = false
	c.Metadata.Fsync = false
	withNode(t, c, func(s3 *minio.Client) {
		golden.Must(s3.PutObject(ctx, o.bucket, "first", bytes.NewReader(make([]byte, 1e5)), 1e5,
			minio.PutObjectOptions{}))
		if fillStore(o, io.Discard) == nil {
			t.Fatal("the store of a running node was filled")
		}
	})

	var keys strings.Builder
	if err := fillStore(o, &keys); err != nil {
		t.Fatal(err)
	}
	if fillStore(o, io.Discard) == nil {
		t.Error("the store was filled twice")
	}
	checkPagesAreScattered(t, golden.Must(os.ReadFile(o.metadataPath())))

	inspection := golden.Must(datadir.Inspect(ctx, datadir.Options{Config: c, Version: "test"}))
	result := golden.Must(inspection.Check(ctx, datadir.CheckOptions{Leaks: true}))
	inspection.Close()
	blocks := result.Blocks
	if result.Faulty > 0 || blocks.Blocks != 1+600*blocksPerPhoto || blocks.Unreferenced+blocks.Leftover > 0 {
		t.Fatalf("the check found the blocks %+v, and the faults %q", blocks, result.Faults)
	}

	readable := strings.Fields(keys.String())
	if len(readable) != o.readable {
		t.Fatalf("the readable keys are %q, want %d", readable, o.readable)
	}
	want := make([]byte, blocksPerPhoto*block.SizeMax)
	for i := range uint64(blocksPerPhoto) {
		binary.BigEndian.PutUint64(want[i*block.SizeMax:], 400*blocksPerPhoto+i)
	}
	withNode(t, c, func(s3 *minio.Client) {
		got, err := io.ReadAll(golden.Must(s3.GetObject(ctx, o.bucket, readable[2], minio.GetObjectOptions{})))
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s has wrong content of %d bytes: %v", readable[2], len(got), err)
		}
	})
}

func checkPagesAreScattered(t *testing.T, image pageImage) {
	ids, jumps := image.appendTree(nil, native.Uint64(image[metaRootAt:])), 0
	for i, id := range ids[1:] {
		if id != ids[i]+1 {
			jumps++
		}
	}
	if jumps < len(ids)/2 {
		t.Errorf("only %d of %d pages are apart from their predecessors", jumps, len(ids))
	}
}
