package bucket

import (
	"bytes"
	"context"
	"slices"
	"time"

	"granary/core/cluster/feature"
	"granary/core/cluster/membership"
	"granary/core/lib/kv"
)

// LevelNext adds the origin to bucket rows, and moves the bucket index to NextIndexPrefix.
const LevelNext = membership.LevelMax + 1

// featureNext stores the new field, and migrates the index.
const featureNext = feature.Feature(LevelNext)

// NextOrigin is the value of the new field, for which tests search the stores.
const NextOrigin = "created at the next level"

// originOfNewBucket gates the writer of the new field. Readers are never gated. One bucket name bypasses the gate, so
// that a test can show that the normal build would notice.
func (s *Store) originOfNewBucket(name string) string {
	if s.nextLevelEnabled() || name == "ungated" {
		return NextOrigin
	}
	return ""
}

// The migration moves the index entries in key order. The cursor is a key of the old layout: the entries below it
// are in the new layout, and the others in the old one. It advances in the transaction that moves the entries, so
// readers need neither the feature level nor any recovery after a crash.
const (
	nextLevelPrefix = "\x01next-level/"
	NextIndexPrefix = nextLevelPrefix + "bucket-index/"
	keyIndexCursor  = nextLevelPrefix + "cursor"
)

// The migration is deliberately slow, so that tests can interrupt it.
const (
	migrationBatch    = 4
	migrationInterval = 250 * time.Millisecond
)

// indexEnd is above all entries of the old layout. It is the cursor of a finished migration.
var indexEnd = []byte(keyIndex + "\xff")

func isNextLevelKey(key []byte) bool { return bytes.HasPrefix(key, []byte(nextLevelPrefix)) }

func toNextLayout(key []byte) []byte { return append([]byte(NextIndexPrefix), key[len(keyIndex):]...) }

func toOldLayout(key []byte) []byte { return append([]byte(keyIndex), key[len(NextIndexPrefix):]...) }

// IndexMigrationState reports whether the migration has started and finished in a store.
func IndexMigrationState(r kv.Reader) (started, finished bool) {
	cursor := r.Get([]byte(keyIndexCursor))
	return cursor != nil, bytes.Equal(cursor, indexEnd)
}

// StartNextLevel starts the task that migrates the index once the upgrade is finished.
func (s *Store) StartNextLevel(cluster *membership.Cluster, store kv.Store) {
	features := feature.Gates(cluster.RequireFeature)
	s.nextLevelEnabled = func() bool { return features.Has(featureNext) }
	s.group.Go("migrate bucket index", func(ctx context.Context) error {
		logged := false
		for s.env.Sleep(ctx, migrationInterval) == nil {
			if !s.nextLevelEnabled() {
				continue
			}
			var resumed, finished bool
			err := store.Update(ctx, func(w kv.Writer) error {
				if resumed, finished = IndexMigrationState(w); !finished {
					migrateIndexBatch(w)
				}
				return nil
			})
			switch {
			case err != nil:
				s.env.Warn("failed to migrate the bucket index", "err", err)
			case finished:
				s.env.Info("the bucket index is migrated")
				return nil
			case !logged:
				s.env.Info("migrating the bucket index", "resumed", resumed)
				logged = true
			}
		}
		return nil
	})
}

func migrateIndexBatch(w kv.Writer) {
	var batch [][]byte
	cursor := indexEnd
	w.AscendKeys([]byte(keyIndex), indexEnd, func(key []byte) bool {
		if len(batch) == migrationBatch {
			cursor = bytes.Clone(key)
			return false
		}
		batch = append(batch, bytes.Clone(key))
		return true
	})
	for _, key := range batch {
		w.Put(toNextLayout(key), []byte{})
		w.Delete(key)
	}
	w.Put([]byte(keyIndexCursor), cursor)
}

// indexReader presents the index under its old keys, wherever the entries are.
type indexReader struct{ kv.Reader }

func (r indexReader) storedKey(key []byte) []byte {
	if bytes.HasPrefix(key, []byte(keyIndex)) && bytes.Compare(key, r.Reader.Get([]byte(keyIndexCursor))) < 0 {
		return toNextLayout(key)
	}
	return key
}

func (r indexReader) Get(key []byte) []byte { return r.Reader.Get(r.storedKey(key)) }

func (r indexReader) Ascend(start, end []byte, f func(key, value []byte) bool) {
	more := true
	if bytes.HasPrefix(start, []byte(keyIndex)) {
		end = slices.MinFunc([][]byte{end, indexEnd}, bytes.Compare)
		r.Reader.Ascend(toNextLayout(start), toNextLayout(end), func(key, value []byte) bool {
			more = f(toOldLayout(key), value)
			return more
		})
	}
	if more {
		r.Reader.Ascend(start, end, f)
	}
}

func (r indexReader) AscendKeys(start, end []byte, f func(key []byte) bool) {
	r.Ascend(start, end, func(key, _ []byte) bool { return f(key) })
}

// indexWriter writes each entry in the layout that the cursor assigns to it.
type indexWriter struct {
	indexReader
	w kv.Writer
}

func newIndexWriter(w kv.Writer) kv.Writer { return indexWriter{indexReader{w}, w} }

func (w indexWriter) Put(key, value []byte)    { w.w.Put(w.storedKey(key), value) }
func (w indexWriter) Delete(key []byte)        { w.w.Delete(w.storedKey(key)) }
func (w indexWriter) Try(f func() error) error { return w.w.Try(f) }

// checkIndexLayout reports the entries that the migration has left behind, and returns a reader for CheckIndex.
func checkIndexLayout(store kv.Reader, fault func(format string, args ...any)) kv.Reader {
	r := indexReader{store}
	for _, key := range kv.Keys(store, []byte(keyIndex), indexEnd) {
		if isNextLevelKey(r.storedKey(key)) {
			fault("index entry %q is below the cursor of the migration", key)
		}
	}
	return r
}
