package repository

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/zeebo/blake3"
)

const (
	// packMagic and a checksum of the rest replace the random bytes with which Kopia begins a pack. Kopia itself
	// authenticates each content, but not the padding.
	packMagic      = "granary1"
	packHeaderSize = 32
	// blobSizeMax limits the memory that a destination can make a read allocate.
	blobSizeMax = 1 << 30
)

// blobName matches the blobs that are listed. Any other file in the destination belongs to someone else.
var blobName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([pqs][0-9a-f]{32}-s[0-9a-f]+|c?x[enrsw][0-9][-_0-9a-fs]*|granary\.[a-z]+|` +
		leasePrefix + `[0-9a-f]{12})$`)
})

// faultError is a failure to access the destination. It is no evidence about the data.
type faultError struct{ error }

// Unwrap returns the cause.
func (e faultError) Unwrap() error { return e.error }

func isFault(err error) bool { return errors.As(err, new(faultError)) }

func ignoreNotFound(err error) error {
	if errors.Is(err, blob.ErrBlobNotFound) {
		return nil
	}
	return err
}

func isPack(id blob.ID) bool { return slices.Contains(content.PackBlobIDPrefixes, id[:1]) }

// storage presents a backend to Kopia. It adds checksums and read-ahead to packs, and a second copy to the index.
type storage struct {
	blob.DefaultProviderImplementation
	backend  backend
	readOnly bool
	now      func() time.Time
	sizes    sync.Map // from blob.ID to int64, to save a request before each read
	cache    packCache
	index    indexListing
}

// access runs an operation of the backend, and classifies its error.
func (s *storage) access(ctx context.Context, verb string, id blob.ID, operation func() error) error {
	err := ctx.Err()
	if err == nil {
		err = operation()
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, blob.ErrBlobNotFound):
		return fmt.Errorf("%s: %w", s.backend.path(id), err)
	}
	return faultError{fmt.Errorf("%s %s: %w", verb, s.backend.path(id), err)}
}

func (s *storage) blobSize(ctx context.Context, id blob.ID) (size int64, err error) {
	if known, ok := s.sizes.Load(id); ok {
		return known.(int64), nil
	}
	err = s.access(ctx, "read", id, func() (err error) {
		size, err = s.backend.size(ctx, id)
		return err
	})
	if err == nil {
		s.sizes.Store(id, size)
	}
	return size, err
}

func (s *storage) readRange(ctx context.Context, id blob.ID, offset, length int64) (data []byte, err error) {
	err = s.access(ctx, "read", id, func() error {
		if length < 0 || length > blobSizeMax {
			return fmt.Errorf("implausible size of %d bytes", length)
		}
		data = make([]byte, length)
		return s.backend.read(ctx, id, offset, data)
	})
	if err != nil {
		return nil, err
	}
	return data, nil
}

func (s *storage) readBlob(ctx context.Context, id blob.ID) ([]byte, error) {
	size, err := s.blobSize(ctx, id)
	if err != nil {
		return nil, err
	}
	return s.readRange(ctx, id, 0, size)
}

// forgetBlob makes the next read of a blob ask the destination.
func (s *storage) forgetBlob(id blob.ID) {
	s.sizes.Delete(id)
	s.cache.evictPack(id)
}

func (s *storage) writeStream(ctx context.Context, id blob.ID, size int, open func() io.Reader) error {
	if s.readOnly {
		return errReadOnly
	}
	s.sizes.Delete(id)
	return s.access(ctx, "write", id, func() error { return s.backend.write(ctx, id, int64(size), open) })
}

func (s *storage) writeBlob(ctx context.Context, id blob.ID, data []byte) error {
	return s.writeStream(ctx, id, len(data), func() io.Reader { return bytes.NewReader(data) })
}

func (s *storage) removeBlob(ctx context.Context, id blob.ID) error {
	if s.readOnly {
		return errReadOnly
	}
	s.forgetBlob(id)
	return s.access(ctx, "delete", id, func() error { return s.backend.remove(ctx, id) })
}

func (s *storage) listPrefixes(ctx context.Context, prefixes ...blob.ID) (map[blob.ID]blob.Metadata, error) {
	blobs := map[blob.ID]blob.Metadata{}
	for _, prefix := range prefixes {
		listed, err := s.backend.list(ctx, prefix)
		if err != nil {
			return nil, faultError{fmt.Errorf("list the destination: %w", err)}
		}
		for _, m := range listed {
			if blobName().MatchString(string(m.BlobID)) {
				blobs[m.BlobID] = m
				s.sizes.Store(m.BlobID, m.Length)
			}
		}
	}
	return blobs, nil
}

// packHeader returns the header for the rest of a pack, which must be in memory.
func packHeader(body io.Reader) []byte {
	h := blake3.New()
	io.Copy(h, body)
	return h.Sum([]byte(packMagic))[:packHeaderSize]
}

// isPackChanged verifies a pack's header. In a pack that the kopia program wrote, neither of its parts matches.
func isPackChanged(pack []byte) bool {
	if len(pack) < packHeaderSize {
		return true
	}
	want := packHeader(bytes.NewReader(pack[packHeaderSize:]))
	const n = len(packMagic)
	return bytes.Equal(pack[:n], want[:n]) != bytes.Equal(pack[n:packHeaderSize], want[n:])
}

// PutBlob implements blob.Storage.
func (s *storage) PutBlob(ctx context.Context, id blob.ID, data blob.Bytes, o blob.PutOptions) error {
	if o.GetModTime != nil {
		*o.GetModTime = s.now()
	}
	if isPack(id) {
		openBody := func() io.Reader {
			body := data.Reader()
			body.Seek(packHeaderSize, io.SeekStart)
			return body
		}
		header := packHeader(openBody())
		return s.writeStream(ctx, id, data.Length(), func() io.Reader {
			return io.MultiReader(bytes.NewReader(header), openBody())
		})
	}
	whole, err := io.ReadAll(data.Reader())
	if err != nil {
		return err
	}
	if isIndex(id) {
		return s.writeIndex(ctx, id, whole)
	}
	return s.writeBlob(ctx, id, whole)
}

// GetBlob implements blob.Storage. Kopia reads ranges of packs only.
func (s *storage) GetBlob(ctx context.Context, id blob.ID, offset, length int64, out blob.OutputBuffer) (err error) {
	var data []byte
	switch {
	case length >= 0:
		data, err = s.readPackRange(ctx, id, offset, length)
	case isIndex(id):
		data, err = s.readIndex(ctx, id)
	default:
		data, err = s.readBlob(ctx, id)
	}
	if err == nil {
		out.Reset()
		_, err = out.Write(data)
	}
	return err
}

// DeleteBlob implements blob.Storage.
func (s *storage) DeleteBlob(ctx context.Context, id blob.ID) error {
	if isIndex(id) {
		return s.removeIndex(ctx, id)
	}
	return s.removeBlob(ctx, id)
}

// ListBlobs implements blob.Storage.
func (s *storage) ListBlobs(ctx context.Context, prefix blob.ID, visit func(blob.Metadata) error) (err error) {
	var blobs map[blob.ID]blob.Metadata
	if isIndex(prefix) {
		blobs = s.listIndex(ctx, prefix)
	} else {
		blobs, err = s.listPrefixes(ctx, prefix)
	}
	for _, m := range blobs {
		if err := visit(m); err != nil {
			return err
		}
	}
	return err
}

// GetMetadata implements blob.Storage.
func (s *storage) GetMetadata(ctx context.Context, id blob.ID) (blob.Metadata, error) {
	blobs, err := s.listPrefixes(ctx, id)
	m, ok := blobs[id]
	if err == nil && !ok {
		err = blob.ErrBlobNotFound
	}
	return m, err
}

// ConnectionInfo implements blob.Storage. Kopia never sees the credentials.
func (s *storage) ConnectionInfo() blob.ConnectionInfo { return blob.ConnectionInfo{} }

// DisplayName implements blob.Storage.
func (s *storage) DisplayName() string { return toolName }
