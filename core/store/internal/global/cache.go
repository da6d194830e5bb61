package global

import (
	"bytes"

	"granary/core/rt"
	"granary/core/store/table/replica"
)

// RowCache caches the decoded form of rows that every request reads. An entry is valid as long as the stored
// row has the same bytes.
type RowCache[T any] struct {
	lock  rt.Locker
	rows  map[string]cachedRow[T]
	bytes int // of all entries added since the cache was last cleared
}

type cachedRow[T any] struct {
	value []byte
	row   T // shared; must not be modified
}

const (
	// rowCacheBytesMax limits the size of a RowCache. It holds 10,000 typical users with an access key each.
	rowCacheBytesMax = 16 << 20
	// cacheEntryBytes estimates the memory of a cache entry apart from its text.
	cacheEntryBytes = 512
)

// NewRowCache returns an empty cache.
func NewRowCache[T any](env rt.Env) *RowCache[T] {
	return &RowCache[T]{lock: env.NewLock(), rows: map[string]cachedRow[T]{}}
}

// ReadLocal reads a row of a global table from this node's copy, through the cache. The caller must not
// modify the result.
func (rc *RowCache[T]) ReadLocal(c *Client, t replica.Table[T], sort string) (v T, err error) {
	err = c.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		row, ok, err := t.GetRow(r, []byte(sort))
		if err != nil {
			return err
		}
		if !ok {
			return nil
		}

		rc.lock.Lock()
		defer rc.lock.Unlock()
		known, ok := rc.rows[sort]
		if !ok || !bytes.Equal(known.value, row.Value) {
			if known.row, err = t.Decode(row.Value); err != nil {
				return err
			}
			size := len(row.Value) + cacheEntryBytes
			rc.bytes += size
			if rc.bytes > rowCacheBytesMax {
				clear(rc.rows)
				rc.bytes = size
			}
			known.value = bytes.Clone(row.Value)
			rc.rows[sort] = known
		}
		v = known.row
		return nil
	})
	return v, err
}
