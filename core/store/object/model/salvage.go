package model

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"

	"granary/core/s3/ssec"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// SalvageSource provides the rows and blocks that remain on the disks of stopped nodes. Keys are local keys.
type SalvageSource interface {
	// NextKey returns the lowest key, not less than from, that may have a row. It returns nil if there is none.
	NextKey(from []byte) []byte
	// ReadRow returns the join of a row's copies.
	ReadRow(key []byte) SalvagedRow
	// RowCopies yields the encoded copies of a row, however old, and an error for each that is unreadable.
	RowCopies(key []byte) iter.Seq2[[]byte, error]
	// ReadBlock returns the verified content of a block. The caller may use and modify it until the next call.
	ReadBlock(h block.Hash) ([]byte, error)
}

// SalvagedRow is the newest state of a row that could be found.
type SalvagedRow struct {
	Value []byte // the encoded row, or nil
	Stale string // the reason why Value may not be the last state, or empty
	Err   error  // set if the last state is unreadable
}

// SalvagedVersion is a version of an object that a Salvager has found.
type SalvagedVersion struct {
	Info
	Noncurrent bool
	// Stale is the reason why the version may have been overwritten or deleted, or empty.
	Stale string
	// Err is set if the version's row is lost, so that only Key is known.
	Err error

	version Version
}

// SalvagedExtent is a byte range of a version. It has either its Data, or the error that prevented reading it.
type SalvagedExtent struct {
	Offset, Size int64
	Data         []byte
	Err          error
}

// Salvager reads the objects of one bucket without a node.
type Salvager struct {
	rows   *Tables
	source SalvageSource
	bucket bucket.BucketID
	keys   *replica.Reader // only builds local keys
}

// NewSalvager returns a Salvager for a bucket.
func (t *Tables) NewSalvager(source SalvageSource, b bucket.BucketID) *Salvager {
	return &Salvager{t, source, b, replica.NewReader(nil, PartitionKeyOf(b))}
}

// TablePrefix returns the common prefix of the local keys of the bucket's rows in a table.
func (s *Salvager) TablePrefix(table replica.TableID) []byte { return s.keys.KeyOf(table, nil) }

// ObjectKeyAt returns the object key of a local key in the object, version or content table. It is empty for a key
// outside the bucket's part of that table.
func (s *Salvager) ObjectKeyAt(table replica.TableID, key []byte) Key {
	switch sort, ok := bytes.CutPrefix(key, s.TablePrefix(table)); {
	case !ok:
		return ""
	case table == replica.Object:
		return Key(sort)
	default:
		return ObjectKeyOf(sort)
	}
}

// Versions yields the current objects in key order, each followed by its noncurrent versions if these are requested.
// It omits delete markers and unfinished uploads.
func (s *Salvager) Versions(noncurrent bool) iter.Seq[SalvagedVersion] {
	return func(yield func(SalvagedVersion) bool) {
		for k := s.nextObjectKey(""); k != ""; k = s.nextObjectKey(k) {
			current := s.findCurrent(k)
			if current.isReportable() && !yield(current) {
				return
			}
			if !noncurrent {
				continue
			}
			for v := range s.versionRows(k) {
				v.Noncurrent = true
				isCurrent := current.version.Exists() && v.version.ID == current.version.ID
				if !isCurrent && v.isReportable() && !yield(v) {
					return
				}
			}
		}
	}
}

func (v SalvagedVersion) isReportable() bool { return v.version.Exists() || v.Err != nil }

// nextObjectKey returns the next key that occurs in any table, or "". Version rows can stand in for a lost object
// row, and content rows at least reveal its name.
func (s *Salvager) nextObjectKey(after Key) (next Key) {
	for _, table := range []replica.TableID{replica.Object, replica.Version, replica.Content} {
		from := []byte(after + "\x00")
		if table != replica.Object {
			from = EscapeKey(Key(from))
		}
		if k := s.ObjectKeyAt(table, s.source.NextKey(s.keys.KeyOf(table, from))); k > after {
			next = min(k, cmp.Or(next, k))
		}
	}
	return next
}

// readVersion reads the object row or a version row of k.
func (s *Salvager) readVersion(k Key, localKey []byte) SalvagedVersion {
	row := s.source.ReadRow(localKey)
	v := SalvagedVersion{Info: Info{Key: k}, Stale: row.Stale, Err: row.Err}
	if row.Value == nil {
		return v
	}
	o, err := s.rows.Objects.Decode(row.Value)
	if err != nil {
		v.Err = err
		return v
	}
	v.version = o.Winner
	if v.version.Exists() {
		v.Info, v.Err = v.version.ObjectInfo(k), nil
	}
	return v
}

// versionRows yields the null version of a key, and then its other versions, newest first.
func (s *Salvager) versionRows(k Key) iter.Seq[SalvagedVersion] {
	return func(yield func(SalvagedVersion) bool) {
		prefix := s.keys.KeyOf(replica.Version, EscapeKey(k))
		for at := s.source.NextKey(prefix); bytes.HasPrefix(at, prefix) && yield(s.readVersion(k, at)); {
			at = s.source.NextKey(append(slices.Clip(at), 0))
		}
	}
}

// findCurrent returns the state that the object row would have once a node had reconciled it with the version rows.
//
// Source: DESIGN.md, "Changes of versions".
func (s *Salvager) findCurrent(k Key) SalvagedVersion {
	object := s.readVersion(k, s.keys.KeyOf(replica.Object, []byte(k)))
	now, outdated := object.version, false
	if now.IsListable() {
		outdated = now.OutdatedBy(s.readVersion(k, s.keys.KeyOf(replica.Version, now.SortKey(k))).version)
	}

	newest := SalvagedVersion{Info: Info{Key: k}}
	for v := range s.versionRows(k) {
		if !v.version.IsListable() {
			continue
		}
		if v.version.NewerThan(newest.version) {
			newest = v
		}
		if v.version.Versioning == bucket.Versioned {
			break
		}
	}

	missing := now.State == 0 && newest.version.IsListable()
	if !missing && !outdated && !now.HidesNewerVersion(newest.version) && !now.MissedWriteOf(newest.version) {
		return object
	}
	newest.Stale = cmp.Or(object.Stale, newest.Stale, "a change of its versions was in progress")
	return newest
}

// Extents returns the content of a version in order, as one extent per block. An unreadable extent carries
// its error and does not end the sequence, so that the caller can save the rest at the right offsets. Each
// Data is valid until the next extent. keys holds the candidates for a version that is encrypted with a
// client's key (SSE-C).
//
// Errors: v.Err; ErrEncrypted if the version uses SSE-C and none of the keys fits.
func (s *Salvager) Extents(v SalvagedVersion, keys []*ssec.Key) (iter.Seq[SalvagedExtent], error) {
	if v.Err != nil {
		return nil, v.Err
	}

	// The key is not stored, but only the right one decrypts the version's checksums. Each trial works on a
	// copy, because decrypting changes the version.
	var key *ssec.Key
	if v.Encrypted {
		i := slices.IndexFunc(keys, func(key *ssec.Key) bool {
			trial := v.version
			return trial.DecryptChecksums(s.bucket, v.Key, key) == nil
		})
		if i < 0 {
			return nil, ErrEncrypted
		}
		key = keys[i]
	}

	return func(yield func(SalvagedExtent) bool) {
		var offset int64
		perSegment := s.rows.SegmentBlocks
		for _, p := range v.version.PartList() {
			// A small object is stored inline, in its content row, and is treated as a single block.
			size := v.version.BlockSizeOf(p)
			if v.version.Inline || size <= 0 {
				size = p.Size
			}

			// Encryption binds each block to its object, its part and its position, which decryption must
			// repeat.
			scope := v.version.PartScope(s.bucket, v.Key,
				BlockPosition{Owner: p.Owner, part: p.Number, ownerSize: p.Size})
			var content ContentRow
			var contentErr error
			for i, blocks := 0, BlockCount(p.Size, size); i < blocks; i++ {
				// The hashes of a part's blocks are listed in segments, with one content row for each.
				if i%perSegment == 0 {
					content, contentErr = s.readContent(ContentSortKey([]byte(v.Key), p.Owner, i/perSegment),
						min(perSegment, blocks-i))
				}

				// The extent starts with the inline content or the row's error. Even an incomplete segment
				// may have this block's hash, and the result of reading the block then replaces both.
				e := SalvagedExtent{
					Offset: offset,
					Size:   min(size, p.Size-int64(i)*size),
					Data:   bytes.Clone(content.Data),
					Err:    contentErr,
				}
				if at := i % perSegment * HashLen; at+HashLen <= len(content.Hashes) {
					e.Data, e.Err = s.source.ReadBlock(block.Hash(content.Hashes[at:]))
				}
				if e.Err == nil && key != nil {
					e.Data, e.Err = key.Open(scope.AssociatedData(i), e.Data)
				}

				// Data of the wrong length would shift everything that follows it.
				if e.Err == nil && int64(len(e.Data)) != e.Size {
					e.Err = fmt.Errorf("found %d bytes at offset %d, expected %d", len(e.Data), offset, e.Size)
				}
				offset += e.Size
				if !yield(e) {
					return
				}
			}
		}
	}, nil
}

// readContent returns an inline payload, or a segment that lists the given number of blocks. Content never changes,
// so a copy of any age will do. With an error, it returns the longest incomplete segment.
func (s *Salvager) readContent(sort []byte, blocks int) (content ContentRow, failed error) {
	for row, err := range s.source.RowCopies(s.keys.KeyOf(replica.Content, sort)) {
		var c ContentRow
		if err == nil {
			c, err = s.rows.Contents.Decode(row)
		}
		if err != nil {
			failed = cmp.Or(failed, err)
			continue
		}
		content = content.Join(c)
		if len(content.Data) > 0 || len(content.Hashes) >= blocks*HashLen {
			return content, nil
		}
	}
	return content, cmp.Or(failed, errors.New("the metadata that holds or locates the content is missing"))
}
