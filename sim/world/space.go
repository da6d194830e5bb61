package world

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/zeebo/blake3"

	"granary/core/lib/kv"
	"granary/core/store/identity"
	"granary/sim/wire"
)

// UsedBytesMax returns the size of the block files and the metadata on the fullest machine. It measures the disks
// instead of trusting the nodes' own accounting.
func (w *World) UsedBytesMax() (used int64) {
	for _, m := range w.Machines {
		size := m.Disk.UsedBytes()
		m.KV.Reader().Ascend(nil, nil, func(key, value []byte) bool {
			size += int64(len(key) + len(value))
			return true
		})
		used = max(used, size)
	}
	return used
}

// paddedStore adds Machine.MetadataPadding to the reported size of a store.
type paddedStore struct {
	kv.Store
	machine *Machine
}

// Stats implements kv.Store.
func (s paddedStore) Stats() kv.Stats {
	stats := s.Store.Stats()
	stats.SizeBytes += s.machine.MetadataPadding
	return stats
}

// SendS3 sends a request through machine i and returns the response's status. It runs the simulation until the
// response has arrived.
func (w *World) SendS3(i int, key identity.Key, req wire.Request) (status int, err error) {
	err = w.Do(time.Hour, func(context.Context) error {
		resp, _, err := w.S3Client(key, time.Minute).Fetch(i, req)
		if err != nil {
			return fmt.Errorf("%s %s: %w", req.Method, req.Target, err)
		}
		status = resp.Status
		return nil
	})
	return status, err
}

// RandomUpload returns a PUT request whose content is incompressible and unique to the target.
func RandomUpload(target string, size int64) wire.Request {
	return wire.Request{
		Method: "PUT",
		Target: target,
		Length: size,
		Expect: true,
		Body:   io.LimitReader(rand.NewChaCha8(blake3.Sum256([]byte(target))), size),
	}
}
