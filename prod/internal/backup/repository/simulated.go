package repository

import (
	"context"
	"io"
	"time"

	"github.com/kopia/kopia/repo/blob"
)

// SimulatedDestination is a destination with a clock, which the tests of other packages implement.
// It must be safe for concurrent use.
type SimulatedDestination interface {
	Now() time.Time
	// ReadFile returns a file's content, or fs.ErrNotExist. Unless isWhole is set, the caller uses only its size, or a
	// range that excludes its beginning.
	ReadFile(name string, isWhole bool) ([]byte, error)
	WriteFile(name string, data []byte) error
	RemoveFile(name string) error
	ListFiles(prefix string, visit func(name string, size int, modified time.Time)) error
}

// simulatedBackend implements backend, whose signatures have types of Kopia that no other package may import.
type simulatedBackend struct{ SimulatedDestination }

func (b simulatedBackend) size(_ context.Context, id blob.ID) (int64, error) {
	data, err := b.ReadFile(string(id), false)
	return int64(len(data)), translateNotExist(err)
}

func (b simulatedBackend) read(_ context.Context, id blob.ID, offset int64, p []byte) error {
	data, err := b.ReadFile(string(id), offset == 0)
	if err == nil && copy(p, data[offset:]) < len(p) {
		return io.ErrUnexpectedEOF
	}
	return translateNotExist(err)
}

func (b simulatedBackend) write(_ context.Context, id blob.ID, size int64, open func() io.Reader) error {
	data := make([]byte, size)
	if _, err := io.ReadFull(open(), data); err != nil {
		return err
	}
	return b.WriteFile(string(id), data)
}

func (b simulatedBackend) list(_ context.Context, prefix blob.ID) (blobs []blob.Metadata, err error) {
	err = b.ListFiles(string(prefix), func(name string, size int, modified time.Time) {
		blobs = append(blobs, blob.Metadata{BlobID: blob.ID(name), Length: int64(size), Timestamp: modified})
	})
	return blobs, err
}

func (b simulatedBackend) isEmpty(ctx context.Context) (bool, error) {
	blobs, err := b.list(ctx, "")
	return len(blobs) == 0, err
}

func (b simulatedBackend) remove(_ context.Context, id blob.ID) error {
	return b.RemoveFile(string(id))
}
func (b simulatedBackend) path(id blob.ID) string { return string(id) }
func (b simulatedBackend) close() error           { return nil }
