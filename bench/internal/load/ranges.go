package load

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"

	"github.com/minio/minio-go/v7"

	"granary/bench/content"
)

// measureRanges measures one client that reads small ranges. The object is four times as large as a node's range cache,
// so a pass over it finds nothing of the previous one.
func (b *clusterBenchmark) measureRanges(ctx context.Context) error {
	for _, r := range []struct {
		name               string
		length             int
		sources, scattered bool
	}{
		{name: "consecutive 64 KiB", length: 64 << 10},
		{name: "consecutive 64 KiB of source code", length: 64 << 10, sources: true},
		{name: "scattered 4 KiB", length: 4 << 10, scattered: true},
	} {
		if !b.isSelected(b.name + " RANGE " + r.name) {
			continue
		}
		key, data := "ranges/"+r.name, content.Content{ID: b.lastContentID.Add(1), Size: bigSize}.Bytes()
		if r.sources {
			data = content.Excerpt(b.sources, 1, bigSize)
		}
		_, err := b.clients[0].PutObject(ctx, bucket, key, bytes.NewReader(data), bigSize, "", "",
			minio.PutObjectOptions{})
		if err != nil {
			return err
		}

		read := func(i int, client *minio.Core) error {
			offset := i * r.length % bigSize
			if r.scattered {
				offset = rand.IntN(bigSize/r.length) * r.length
			}
			return checkRange(ctx, client, bucket, key, offset, data[offset:offset+r.length])
		}
		if err := b.measureWorkload(ctx, workload{"RANGE", r.name, int64(r.length), 1, 0}, read); err != nil {
			return err
		}
	}
	return nil
}

// checkRange reads the bytes of an object from an offset on, and compares them with want.
func checkRange(ctx context.Context, client *minio.Core, bucket, key string, offset int, want []byte) error {
	var opts minio.GetObjectOptions
	if err := opts.SetRange(int64(offset), int64(offset+len(want)-1)); err != nil {
		return err
	}
	body, _, _, err := client.GetObject(ctx, bucket, key, opts)
	if err != nil {
		return err
	}
	got, err := io.ReadAll(body)
	if err = errors.Join(err, body.Close()); err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("GET %s: wrong content from offset %d on", key, offset)
	}
	return err
}
