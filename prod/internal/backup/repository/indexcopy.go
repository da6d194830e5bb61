package repository

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content/indexblob"
)

const (
	indexPrefix = "x"
	// copyPrefix precedes the name of an index blob's copy, which holds the blob's SHA-256 and then the blob. The copy
	// is written last and removed first, so a copy without its original proves a loss.
	copyPrefix      = "c"
	listingLifetime = time.Minute
)

func isIndex(id blob.ID) bool { return strings.HasPrefix(string(id), indexPrefix) }

// indexListing is the latest successful listing of the index blobs and their copies, with this process's changes.
// Kopia would retry a failed listing forever, so it gets the previous one, and the next write fails instead.
type indexListing struct {
	mu     sync.Mutex
	blobs  map[blob.ID]blob.Metadata
	listed time.Time
	err    error // of the latest attempt
}

// refreshIndexListing lists the index, unless that has succeeded recently.
func (s *storage) refreshIndexListing(ctx context.Context) error {
	l := &s.index
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.now().Sub(l.listed).Abs() < listingLifetime {
		return l.err
	}
	blobs, err := s.listIndexBlobs(ctx)
	if err == nil {
		l.blobs = blobs
	}
	if ctx.Err() == nil {
		l.listed, l.err = s.now(), err
	}
	return err
}

// listIndexBlobs lists the index and its copy. A listing is not atomic, so beside a writer it could include a run's
// record but miss the earlier blob with its content. A reader, which has no lock, therefore looks for two that agree.
func (s *storage) listIndexBlobs(ctx context.Context) (map[blob.ID]blob.Metadata, error) {
	const listingsMax = 5
	var previous map[blob.ID]blob.Metadata
	for listings := 1; ; listings++ {
		blobs, err := s.listPrefixes(ctx, copyPrefix+indexPrefix, indexPrefix)
		isStable := maps.EqualFunc(blobs, previous, func(a, b blob.Metadata) bool { return a.Length == b.Length })
		if err != nil {
			return blobs, err
		}
		if !s.readOnly || isStable || listings == listingsMax {
			return blobs, nil
		}
		previous = blobs
	}
}

// listIndex returns the index blobs of which the original or the copy exists.
func (s *storage) listIndex(ctx context.Context, prefix blob.ID) map[blob.ID]blob.Metadata {
	s.refreshIndexListing(ctx) // writeIndex reports the error
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	blobs := map[blob.ID]blob.Metadata{}
	for id, m := range s.index.blobs {
		if name := strings.TrimPrefix(string(id), copyPrefix); strings.HasPrefix(name, string(prefix)) {
			m.BlobID = blob.ID(name)
			blobs[m.BlobID] = m
		}
	}
	return blobs
}

func prependChecksum(data []byte) []byte {
	sum := sha256.Sum256(data)
	return append(sum[:], data...)
}

func stripChecksum(stored []byte) (data []byte, ok bool) {
	if len(stored) < sha256.Size {
		return nil, false
	}
	data = stored[sha256.Size:]
	return data, sha256.Sum256(data) == [sha256.Size]byte(stored)
}

func (s *storage) writeIndex(ctx context.Context, id blob.ID, data []byte) error {
	if err := s.refreshIndexListing(ctx); err != nil {
		return err
	}
	if err := s.writeBlob(ctx, id, data); err != nil {
		return err
	}
	if err := s.writeBlob(ctx, copyPrefix+id, prependChecksum(data)); err != nil {
		return err
	}
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	s.index.blobs[id] = blob.Metadata{Length: int64(len(data)), Timestamp: s.now()}
	s.index.blobs[copyPrefix+id] = blob.Metadata{Length: int64(len(data) + sha256.Size), Timestamp: s.now()}
	return nil
}

func (s *storage) removeIndex(ctx context.Context, id blob.ID) error {
	for _, id := range []blob.ID{copyPrefix + id, id} {
		if err := s.removeBlob(ctx, id); err != nil {
			return err
		}
		s.index.mu.Lock()
		delete(s.index.blobs, id)
		s.index.mu.Unlock()
	}
	return nil
}

// readIndex prefers the copy, because its checksum shows whether the original is needed.
func (s *storage) readIndex(ctx context.Context, id blob.ID) ([]byte, error) {
	stored, copyErr := s.readBlob(ctx, copyPrefix+id)
	if data, ok := stripChecksum(stored); ok {
		return data, nil
	}
	data, err := s.readBlob(ctx, id)
	if errors.Is(err, blob.ErrBlobNotFound) { // which Kopia would retry for minutes
		err = errors.Join(fmt.Errorf("%s is missing", s.backend.path(id)), ignoreNotFound(copyErr))
	}
	return data, err
}

// repairIndex restores index blobs and their copies from each other. Unless readAll is set, it trusts a pair whose
// sizes agree. Kopia must have loaded the index, which authenticates the originals that lack a valid copy.
func (r *Repository) repairIndex(ctx context.Context, readAll bool) error {
	s := r.storage
	for _, id := range slices.Sorted(maps.Keys(s.listIndex(ctx, indexPrefix))) {
		s.index.mu.Lock()
		sizesAgree := s.index.blobs[id].Length+sha256.Size == s.index.blobs[copyPrefix+id].Length
		s.index.mu.Unlock()
		if sizesAgree && !readAll {
			continue
		}
		original, err := s.readBlob(ctx, id)
		stored, copyErr := s.readBlob(ctx, copyPrefix+id)
		data, ok := stripChecksum(stored)
		switch {
		case ok && bytes.Equal(data, original):
			continue
		case ok:
			r.noteBadCopy(id)
		case s.readOnly && !readAll && errors.Is(err, blob.ErrBlobNotFound):
			continue // a prune has removed it since the listing, and Kopia has already loaded what it needs
		case err != nil:
			return err
		case isFault(copyErr) && !r.isAuthenticIndex(ctx, id, original):
			return copyErr // the copy may be the only intact one
		case errors.Is(copyErr, blob.ErrBlobNotFound): // an interrupted write
			data = original
		default:
			data = original
			r.noteBadCopy(copyPrefix + id)
		}
		r.noteRepair(s.writeIndex(ctx, id, data))
	}
	return ctx.Err()
}

// isAuthenticIndex reports whether data is the intact content of an index blob.
func (r *Repository) isAuthenticIndex(ctx context.Context, id blob.ID, data []byte) bool {
	if !strings.Contains(string(id), "-") { // a marker, of which only the name matters
		return true
	}
	s := &singleBlob{id: id, data: data}
	return canDecrypt(ctx, id, indexblob.NewEncryptionManager(s, r.keys, nil, nil).GetEncryptedBlob)
}

// canDecrypt calls decrypt with a buffer, whose type is internal to Kopia.
func canDecrypt[B any](ctx context.Context, id blob.ID, decrypt func(context.Context, blob.ID, *B) error) bool {
	return decrypt(ctx, id, new(B)) == nil
}
