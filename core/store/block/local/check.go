package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// CheckRecord validates one key and value of a metadata store during an offline check. known is false if the
// record does not belong to this package.
func CheckRecord(key, value []byte) (known bool, err error) {
	if known, err := checkQueueRecord(key, value); known {
		return true, err
	}
	h, ok := bytes.CutPrefix(key, keyPresent)
	if !ok {
		return false, nil
	}
	if len(h) != len(Hash{}) ||
		!slices.Contains([]int{copyRecordLen, fragmentRecordLen, compressedRecordLen}, len(value)) {
		return true, fmt.Errorf("malformed presence record: hash of %d bytes, value of %d bytes", len(h),
			len(value))
	}
	return true, nil
}

// CheckCounts holds the block counts that an OfflineChecker found on a stopped node.
type CheckCounts struct {
	Blocks int64 // blocks recorded as present
	Bytes  int64 // their total stored size
	// Missing counts referenced blocks that are not present, typically because they were written while this
	// node was down.
	Missing int64
	// Unreferenced counts present blocks that have no live reference.
	Unreferenced int64
	// Away counts present blocks that have no file on any disk in use, while another disk is offline and may
	// hold them.
	Away int64
	// Leftover counts files without a presence record, left by writes that a crash interrupted. They are
	// harmless.
	Leftover int64
}

// OfflineChecker compares the block files of a stopped node with the records in its metadata store.
type OfflineChecker struct {
	Env  rt.Env
	KV   kv.Reader
	Rows *RefTable
	Disk Disk
	// Content enables reading every block and verifying it against its hash.
	Content bool
	// Owned reports whether the owner of a reference exists. If nil, owners are not checked.
	Owned func(Ref) bool
	// Fault is called for each inconsistency, such as a recorded block whose file is missing or corrupt.
	Fault func(format string, args ...any)

	codecs  *Codec
	buf     []byte
	partial bool // at least one disk is offline
}

// requeueMax is the number of blocks that QueueMissingForRepair queues per transaction.
const requeueMax = 4096

// Run checks that every block recorded as present has its file, and that every referenced block is present or
// queued for repair. Inconsistencies are reported through Fault, not as an error.
func (c *OfflineChecker) Run(ctx context.Context) (CheckCounts, error) {
	var found CheckCounts
	c.codecs = newBlockCodec(c.Env, false)
	if multi, ok := c.Disk.(MultiDisk); ok {
		for _, p := range multi.MemberDisks() {
			c.partial = c.partial || !p.IsOnline()
		}
	}
	if err := c.checkFiles(ctx, &found); err != nil {
		return found, err
	}

	c.checkOrderIndex()

	var last Hash
	c.Rows.refs.Each(c.KV, func(at replica.Address, v refRow) bool {
		h := Hash(at.PK)
		if v.isLive() && c.Owned != nil && !c.Owned(v.toRef(at.Sort)) {
			c.Fault("block %v: owner %x of object %q no longer exists", h, at.Sort, v.Key)
		}

		// The references of a block are adjacent, so last suffices to count each missing block once.
		if !v.isLive() || h == last {
			return true
		}
		if p, present := readPresence(c.KV, h); present && (p.IsCopy() || v.Coded) {
			return true
		}

		last = h
		found.Missing++
		if queued := c.KV.Get(repairQueueKey(h)); len(queued) != repairEntryLen {
			c.Fault("block %v: referenced, not present, and not in the repair queue", h)
		} else if c.KV.Get(repairRankKey(Rank(queued[0]), h)) == nil {
			c.Fault("block %v: in the repair queue, but missing from the rank index", h)
		}
		return true
	})
	return found, nil
}

// checkOrderIndex reports the entries of the order index that have outlived their entry in the repair queue.
func (c *OfflineChecker) checkOrderIndex() {
	c.KV.Ascend(keyOrder, kv.PrefixEnd(keyOrder), func(key, value []byte) bool {
		if _, err := CheckRecord(key, value); err != nil {
			return true // malformed records are reported by the caller of CheckRecord
		}
		if h, isCurrent := parseFetchOrderKey(c.KV, key); !isCurrent {
			c.Fault("block %v: in the order index, but not at that position in the repair queue", h)
		}
		return true
	})
}

// checkFiles compares presence records with block files by merging both in hash order.
func (c *OfflineChecker) checkFiles(ctx context.Context, found *CheckCounts) error {
	isUnsearched := false
	for shard := range Shards {
		page, err := c.Disk.List(ctx, byte(shard))
		if errors.Is(err, ErrUnsearched) {
			if !isUnsearched { // one unreadable pack affects all shards
				c.Fault("blocks that seem to have no file may only be unreadable: %w", err)
			}
			isUnsearched, err = true, nil
		}
		if err != nil {
			return err
		}

		from, to := presenceRange(byte(shard))
		c.KV.Ascend(from, to, func(key, value []byte) bool {
			if known, err := CheckRecord(key, value); !known || err != nil {
				return true // malformed records are reported by the caller of CheckRecord
			}
			h := Hash(key[len(keyPresent):])
			for len(page) > 0 && page[0].Compare(h) < 0 {
				found.Leftover, page = found.Leftover+1, page[1:]
			}
			here := len(page) > 0 && page[0] == h
			if here {
				page = page[1:]
			}
			err = c.checkPresent(ctx, h, value, here, found)
			return err == nil
		})
		if err != nil {
			return err
		}
		found.Leftover += int64(len(page))
	}
	return nil
}

// checkPresent counts a block that is recorded as present, and reports a fault if its file is missing or,
// with Content set, corrupt.
func (c *OfflineChecker) checkPresent(ctx context.Context, h Hash, value []byte, hasFile bool,
	found *CheckCounts) error {
	record := decodePresence(value)
	size := record.size
	found.Blocks++
	found.Bytes += size
	if !c.isReferenced(h) {
		found.Unreferenced++
	}

	if !hasFile && c.partial {
		found.Away++
		return nil
	}
	if !hasFile {
		c.Fault("block %v: recorded as present, without a file", h)
		return nil
	}

	if !c.Content {
		return nil
	}

	stored, err := c.Disk.Read(ctx, h, c.buf[:0])
	c.buf = stored
	if held := HoldingOf(stored); err == nil && !held.Covers(record.Holding) {
		err = fmt.Errorf("block %v: the file is %v, but %v is recorded: %w", h, held, record.Holding, ErrCorrupt)
	} else if err == nil && held == record.Holding && !isPossibleSize(size, stored) {
		err = fmt.Errorf("block %v: a file of %d bytes, recorded as %d: %w", h, len(stored), size, ErrCorrupt)
	}
	if err == nil {
		err = c.codecs.VerifyStored(ctx, stored, h)
	}
	if isDamage(err) {
		c.Fault("%w", err)
		return nil
	}
	return err
}

// isReferenced reports whether a block has a live reference.
func (c *OfflineChecker) isReferenced(h Hash) (live bool) {
	err := c.Rows.refs.Scan(replica.NewReader(c.KV, h[:]), nil, nil, func(_ []byte, v refRow) bool {
		live = v.isLive()
		return !live
	})
	return live || err != nil // an unreadable reference may be live
}

// QueueMissingForRepair deletes the presence records of blocks that are not on disk, queues those blocks for repair,
// and returns their number. Use it when the metadata store is older or newer than the disk, as after a
// restore. It must precede Index.LoadBacklogs.
func QueueMissingForRepair(ctx context.Context, store kv.Store, disk Disk) (gone int, err error) {
	for shard := range Shards {
		missing, err := listWithoutFile(ctx, store, disk, byte(shard))
		if err != nil {
			return gone, err
		}

		for page := range slices.Chunk(missing, requeueMax) {
			err := store.Update(ctx, func(w kv.Writer) error {
				for _, h := range page {
					w.Delete(presenceKey(h))
					if old := readRepairRecord(w, h); !old.isQueued { // resync checks for live references
						writeRepairRecord(w, h, old, repairRecord{isQueued: true, cause: reasonLost})
					}
				}
				return nil
			})
			if err != nil {
				return gone, err
			}
			gone += len(page)
		}
	}
	return gone, nil
}

// IsLost reports whether the store of a stopped node should have a reference, but has not even a deleted or unreadable
// one. Unless the node stores all blocks of its cluster, that is known only for a block that is recorded as present.
func (r *RefTable) IsLost(store kv.Reader, ref BlockRef, storesAllBlocks bool) bool {
	if _, exists, err := r.refs.Get(replica.NewReader(store, ref.Hash[:]), ref.Ref.Owner[:]); exists || err != nil {
		return false
	}
	return storesAllBlocks || store.Get(presenceKey(ref.Hash)) != nil
}

// InsertLost adds the references for which IsLost was true to the store of a stopped node, with the given timestamp.
// It queues the repair of their blocks where necessary. replica.RebuildDigests must follow.
//
// Errors: those of the context and the store.
func (r *RefTable) InsertLost(ctx context.Context, store kv.Store, lost []BlockRef, created hlc.Stamp) error {
	for page := range slices.Chunk(lost, requeueMax) {
		err := store.Update(ctx, func(w kv.Writer) error {
			for _, l := range page {
				row := refRow{Bucket: l.Ref.Bucket, Key: []byte(l.Ref.Key), Created: created}
				if err := r.refs.InsertKV(w, l.Hash[:], l.Ref.Owner[:], row); err != nil {
					return err
				}
				if old := readRepairRecord(w, l.Hash); !old.isQueued && !hasCopy(w, l.Hash) {
					writeRepairRecord(w, l.Hash, old, repairRecord{isQueued: true, cause: reasonLost})
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkQueueRecord validates a queue record. known is false for any other record.
func checkQueueRecord(key, value []byte) (known bool, err error) {
	for _, q := range []struct {
		prefix      []byte
		key, values int // expected lengths of the key between prefix and hash, and of the value
	}{{keyRepair, 2, repairEntryLen}, {keyRank, 1, 0}, {keyDelete, 8, 0}, {keyUnknown, 0, 8},
		{keyTrim, 0, trimEntryLen}, {keyOrder, 1 + fetchOrderLen, 0}} {
		rest, matches := bytes.CutPrefix(key, q.prefix)
		if !matches {
			continue
		}
		if bytes.Equal(q.prefix, keyRank) && len(value) > 0 {
			q.values = fetchOrderLen
		}
		if len(rest) != q.key+len(Hash{}) || len(value) != q.values {
			return true, fmt.Errorf("queue record has a key of %d bytes and a value of %d, want %d and %d", len(rest),
				len(value), q.key+len(Hash{}), q.values)
		}
		return true, nil
	}
	return false, nil
}

// isPossibleSize reports whether an intact file may be recorded with the given size. One copy of a block may be
// compressed and another not, and a crash can leave one with the record of the other until the next scrub.
func isPossibleSize(recorded int64, stored []byte) bool {
	if recorded == int64(len(stored)) {
		return true
	}
	content := len(stored) - TrailerLen + int(compressionSaving(stored))
	if !HoldingOf(stored).IsCopy() || content < compressMin || recorded <= TrailerLen || recorded > SizeMax+TrailerLen {
		return false
	}
	body := int(recorded) - TrailerLen
	return body == content || compressionGainPercent(content, body) >= gainMin
}
