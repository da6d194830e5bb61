package repository

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
)

const (
	cacheBytesMax   = 32 << 20
	cacheExtentsMax = 1024
	readAheadMin    = 32 << 10
	readAheadMax    = 2 << 20
	largeReadMin    = 512 << 10 // a read of this size is worth a request of its own

	// Read-ahead in packs of data may be unused by a tenth of the requested bytes, and by wasteBytesMin.
	wasteDivisor  = 10
	wasteBytesMin = 1 << 20
)

// extent is a cached range of a pack.
type extent struct {
	pack       blob.ID
	start, end int64
	served     int64                  // bytes that readers have asked for
	load       func() ([]byte, error) // sends at most one request
}

// packCache saves a request for each small content. The read-ahead in a pack grows with the use of its cached
// extents, so that scattered reads stay small.
type packCache struct {
	mu      sync.Mutex
	extents []*extent // least recently used first

	requested, fetched int64 // total bytes of packs of data
}

func (c *packCache) evictPack(pack blob.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.extents = slices.DeleteFunc(c.extents, func(e *extent) bool { return e.pack == pack })
}

func (c *packCache) addLocked(added *extent) {
	total := added.end - added.start
	for i, e := range slices.Backward(c.extents) {
		total += e.end - e.start
		if total > cacheBytesMax || len(c.extents)-i >= cacheExtentsMax {
			c.extents = slices.Delete(c.extents, 0, i+1)
			break
		}
	}
	c.extents = append(c.extents, added)
}

// findExtent returns an extent that covers the beginning of the range from start to end, and ends at or before limit.
// A new extent overlaps no cached one.
func (s *storage) findExtent(ctx context.Context, pack blob.ID, start, end, limit int64) (_ *extent, cached bool) {
	c := &s.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	isData := pack[:1] == content.PackBlobIDPrefixRegular
	ahead := int64(readAheadMin)
	for i, e := range slices.Backward(c.extents) {
		if e.pack != pack {
			continue
		}
		if e.start <= start && start < e.end {
			served := min(end, e.end) - start
			e.served += served
			if isData {
				c.requested += served
			}
			c.extents = append(slices.Delete(c.extents, i, i+1), e)
			return e, true
		}
		ahead += 4 * e.served
		if e.start > start {
			limit = min(limit, e.start)
		}
	}

	end = min(end, limit)
	e := &extent{pack: pack, start: start, end: end, served: end - start}
	e.load = sync.OnceValues(func() ([]byte, error) { return s.readRange(ctx, pack, e.start, e.end-e.start) })
	if end-start < largeReadMin {
		if isData {
			allowance := wasteBytesMin + c.requested/wasteDivisor - (c.fetched - c.requested)
			ahead = min(ahead, allowance)
		}
		e.end = min(end+min(ahead, readAheadMax), limit)
		c.addLocked(e)
	}
	if isData {
		c.requested += end - start
		c.fetched += e.end - start
	}
	return e, false
}

// readPackRange returns bytes that the caller must not modify.
func (s *storage) readPackRange(ctx context.Context, pack blob.ID, offset, length int64) ([]byte, error) {
	size, err := s.blobSize(ctx, pack)
	if err != nil {
		return nil, err
	}
	if offset+length > size {
		return nil, fmt.Errorf("%s is truncated: %w", s.backend.path(pack), blob.ErrInvalidRange)
	}

	var joined []byte
	for start, end := offset, offset+length; start < end; {
		e, cached := s.findExtent(ctx, pack, start, end, size)
		data, err := e.load()
		if err != nil {
			s.cache.evictPack(pack)
			if isFault(err) && (cached || e.end > end) {
				// The cause may be another reader's cancellation, or a bad sector outside the range.
				return s.readRange(ctx, pack, offset, length)
			}
			return nil, err
		}
		piece := data[start-e.start : min(end, e.end)-e.start]
		if int64(len(piece)) == length {
			return piece, nil
		}
		joined, start = append(joined, piece...), e.end
	}
	return joined, nil
}

// loadPack reads a whole pack from the destination into the cache.
func (s *storage) loadPack(ctx context.Context, pack blob.ID) ([]byte, error) {
	data, err := s.readBlob(ctx, pack)
	if err != nil {
		return nil, err
	}
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()
	s.cache.addLocked(&extent{pack: pack, end: int64(len(data)), load: func() ([]byte, error) { return data, nil }})
	return data, nil
}
