// Package salvage writes the objects on the disks of stopped nodes as ordinary files. It needs no quorum and no
// configuration, and continues past any damage.
//
// The tests cite these rules:
//
//  1. No source is modified.
//  2. Every file in the folders "objects" and "versions" equals a version of its key, even if the process is killed.
//  3. A file that is not marked as stale has the newest state that an intact, in-sync replica among the sources had.
//  4. An object without a file is in the manifest, either by its key or within a gap.
//  5. No object key causes a write outside the destination, or replaces the file of another key.
//
// Rows are merged while they are read, so there is no state for each object.
package salvage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/lib/kv"
	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/encryption"
)

// Node lists the metadata stores of one node. It has at least one.
type Node struct {
	Store     string   // the path of the store that the node last used, or empty if it is lost
	Outdated  bool     // the store is known to lack writes that it had committed
	Snapshots []string // newest first
}

// BlockSource reads the stored form of blocks from a disk, without verifying it.
type BlockSource interface {
	// Read returns fs.ErrNotExist for a block that the disk lacks.
	Read(block.Hash) ([]byte, error)
	// SearchUnnamed yields further candidates from the files that have lost their names. Its first call is slow.
	SearchUnnamed(block.Hash) iter.Seq2[[]byte, error]
}

// Sources is everything that remains of a cluster.
type Sources struct {
	Nodes    []Node
	Disks    []BlockSource
	DataKeys []*encryption.Key
	// ReadCoverage determines the rows that a store should have. Any error but ErrUnsupported counts as damage.
	ReadCoverage func(kv.Reader) (membership.StoreCoverage, error)
}

// Options configures Run.
type Options struct {
	To       string   // the destination, which must be missing or empty
	Buckets  []string // the names of the buckets to write; empty for all
	Versions bool     // also write noncurrent versions
	SSECKeys []*ssec.Key
	// Logf receives notes and warnings about the sources, one line at a time.
	Logf func(format string, args ...any)
	// Progress, if not nil, is called after each object.
	Progress func(Summary)
}

// Summary counts the entries of the manifest by their result.
type Summary struct {
	Recovered int64 `json:"recovered"`
	Stale     int64 `json:"stale"`
	Partial   int64 `json:"partial"`
	Lost      int64 `json:"lost"`
	Encrypted int64 `json:"encrypted"`
	Gaps      int64 `json:"gaps"`
	// ReadErrors is the number of partial and lost objects that a disk has failed to read, and that may be intact.
	ReadErrors int64 `json:"read_errors,omitempty"`
	// Bytes is the size of the complete files.
	Bytes int64 `json:"bytes"`
	// K2VItems is the number of K2V items, which are not exported. It includes recently deleted ones.
	K2VItems int64 `json:"k2v_items_not_exported"`
}

// Complete reports whether every object that the sources could have described was written.
func (s Summary) Complete() bool { return s.Partial+s.Lost+s.Encrypted+s.Gaps == 0 }

// ErrMixedClusters means that the sources do not belong to one cluster.
var ErrMixedClusters = errors.New("the sources belong to different clusters")

// ErrUnsupported means that another version of granary wrote a store.
var ErrUnsupported = errors.New("this version cannot salvage it")

// Run writes the objects in the sources and a manifest. Damage is reported in the manifest, not as an error.
//
// Errors: ErrMixedClusters, ErrUnsupported, the context's error, or a failure of the destination.
func Run(ctx context.Context, from Sources, opts Options) (Summary, error) {
	rows := &mergedSource{Sources: from, logf: opts.Logf}
	bucketTables := bucket.RegisterTables(&rows.registry)
	objectTables := model.RegisterTables(&rows.registry, bucketTables)
	k2v.RegisterTables(&rows.registry, bucketTables) // for their proposals, which are among those of objects
	defer rows.close()
	if err := rows.open(); err != nil {
		return Summary{}, err
	}
	buckets, items := findBuckets(rows, bucketTables)
	names := slices.Sorted(maps.Keys(buckets))
	for _, name := range opts.Buckets {
		if _, ok := buckets[name]; !ok {
			return Summary{}, fmt.Errorf("the sources have no bucket %q: choose from %q", name, names)
		}
	}

	out, err := createDestination(opts.To)
	if err != nil {
		return Summary{}, err
	}
	out.summary.K2VItems = items
	for _, name := range names {
		if err == nil && (len(opts.Buckets) == 0 || slices.Contains(opts.Buckets, name)) {
			objects := objectTables.NewSalvager(rows, buckets[name])
			if err = writeBucket(ctx, out, name, objects, opts); err == nil {
				err = recordGaps(out, name, objects, rows, opts.Versions)
			}
		}
	}
	if gaps, reason := rows.findGaps(bucketTablePrefix()); err == nil && len(opts.Buckets) == 0 && len(gaps) > 0 {
		err = out.record(Entry{Result: Gap, Reason: "the list of buckets may be incomplete: " + reason})
	}
	return out.summary, out.finish(err)
}

func bucketTablePrefix() []byte {
	return replica.NewReader(nil, replica.GlobalPK()).KeyOf(replica.Bucket, nil)
}

func keyAfter(key []byte) []byte { return append(slices.Clip(key), 0) }

// findBuckets returns the buckets by name, and counts the K2V items. A bucket whose row is lost or deleted is named
// by its ID, in a form that no real name has.
func findBuckets(rows *mergedSource, tables *bucket.Tables) (buckets map[string]bucket.BucketID, items int64) {
	names, prefix := map[bucket.BucketID]string{}, bucketTablePrefix()
	for key := rows.NextKey([]byte{rowkey.First}); key != nil; {
		next, idEnd := keyAfter(key), rowkey.GroupLen+len(bucket.BucketID{})
		if name, ok := bytes.CutPrefix(key, prefix); ok {
			if id, ok := tables.DecodeBucketID(rows.ReadRow(key).Value); ok {
				names[id] = string(name)
			}
		} else if len(key) > idEnd && key[0] == rowkey.First {
			switch replica.TableID(rowkey.Table(key)) {
			case replica.Object, replica.Version, replica.Content:
				id := bucket.BucketID(key[rowkey.GroupLen:])
				names[id], next = cmp.Or(names[id], "ID_"+id.String()), kv.PrefixEnd(key[:idEnd])
			case replica.K2VItem:
				items++
			default:
				next = kv.PrefixEnd(rowkey.GroupPrefix(key))
			}
		}
		key = rows.NextKey(next)
	}

	buckets = map[string]bucket.BucketID{}
	for id, name := range names {
		buckets[name] = id
	}
	return buckets, items
}

func writeBucket(ctx context.Context, out *destination, name string, objects *model.Salvager, opts Options) error {
	for v := range objects.Versions(opts.Versions) {
		entry := newEntry(name, v)
		switch extents, err := objects.Extents(v, opts.SSECKeys); {
		case errors.Is(err, object.ErrEncrypted):
			entry.Result, entry.Reason = Encrypted, err.Error()
		case err != nil:
			entry.Result, entry.Reason = Lost, err.Error()
			entry.ReadError = durable.IsReadError(err)
		default:
			if err := out.writeObject(ctx, &entry, extents); err != nil {
				return fmt.Errorf("write %q in bucket %s: %w", v.Key, name, err)
			}
		}

		if err := cmp.Or(out.record(entry), ctx.Err()); err != nil {
			return err
		}
		if opts.Progress != nil {
			opts.Progress(out.summary)
		}
	}
	return nil
}

// recordGaps lists the key ranges of a bucket in which objects may be missing.
func recordGaps(out *destination, name string, objects *model.Salvager, rows *mergedSource, versions bool) error {
	tables := []replica.TableID{replica.Object}
	if versions {
		tables = append(tables, replica.Version)
	}
	for _, table := range tables {
		gaps, reason := rows.findGaps(objects.TablePrefix(table))
		for _, g := range gaps {
			// A gap starts at the successor of an intact key, which is easier to read.
			from := objects.ObjectKeyAt(table, bytes.TrimSuffix(g.Lo, []byte{0}))
			err := out.record(Entry{
				Result:     Gap,
				Bucket:     name,
				Noncurrent: table == replica.Version,
				Reason:     reason,
				From:       string(from),
				To:         string(objects.ObjectKeyAt(table, g.Hi)),
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}
