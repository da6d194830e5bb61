package block

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// CheckRecord verifies a record of this package in a store at rest. known is false if it is of another
// package.
func CheckRecord(key, value []byte) (known bool, err error) {
	if known, err := checkQueues(key, value); known {
		return true, err
	}
	h, ok := bytes.CutPrefix(key, keyPresent)
	if !ok {
		return false, nil
	}
	if len(h) != len(Hash{}) || len(value) != 8 {
		return true, fmt.Errorf("a hash of %d bytes with a size of %d", len(h), len(value))
	}
	return true, nil
}

// Inventory is the result of a Checker.
type Inventory struct {
	Blocks int64 // recorded as present
	Bytes  int64 // of them, in stored form
	// Missing are referenced blocks that are not present: other nodes stored them while this one was down.
	Missing int64
	// Unreferenced are present blocks without a live reference.
	Unreferenced int64
	// Away are present blocks without a file on the disks in use, while another disk is out of use and may
	// have them.
	Away int64
	// Leftover are files without a record, of writes that a crash interrupted. They are harmless.
	Leftover int64
}

// Checker compares the blocks of a node at rest with its store's records.
type Checker struct {
	Env  rt.Env
	KV   kv.Reader
	Rows *Rows
	Disk Disk
	// Content reads every block and compares it with its hash.
	Content bool
	// Owned reports whether the owner of a reference exists. nil: that is not checked.
	Owned func(Ref) bool
	// Fault is called for each fault: a recorded block without a file, or with other bytes.
	Fault func(format string, args ...any)

	codecs  *codecs
	buf     []byte
	partial bool // not all disks are in use
}

// listMax is how many names a Checker lists at once.
const listMax = 4096

// Run checks every record, file and reference.
func (c *Checker) Run(ctx context.Context) (Inventory, error) {
	var found Inventory
	c.codecs = newCodecs(c.Env, false)
	if several, ok := c.Disk.(MultiDisk); ok {
		for _, p := range several.Parts() {
			c.partial = c.partial || p.Failed != nil
		}
	}
	if err := c.files(ctx, &found); err != nil {
		return found, err
	}
	var last Hash
	c.Rows.refs.Each(c.KV, func(at replica.Address, v refRow) bool {
		h := Hash(at.PK)
		if v.live() && c.Owned != nil && !c.Owned(v.ref(at.Sort)) {
			c.Fault("block %v: its owner %x is gone, of object %q", h, at.Sort, v.Key)
		}
		if !v.live() || h == last {
			return true
		}
		last = h
		if c.KV.Get(presentKey(h)) != nil {
			return true
		}
		found.Missing++
		if queued := c.KV.Get(repairKey(h)); len(queued) != 2 {
			c.Fault("block %v: referenced, not present, and not in the repair queue", h)
		} else if c.KV.Get(rankKey(rank(queued[0]), h)) == nil {
			c.Fault("block %v: in the repair queue without its rank", h)
		}
		return true
	})
	return found, nil
}

// files compares records and files, both in the order of hashes.
func (c *Checker) files(ctx context.Context, found *Inventory) error {
	for after, more := (Hash{}), true; more; {
		page, err := c.Disk.List(ctx, after, listMax)
		if err != nil {
			return err
		}
		from, to := append(presentKey(after), 0), presentEnd()
		if after == (Hash{}) {
			from = presentKey(after)
		}
		if more = len(page) == listMax; more {
			after = page[len(page)-1]
			to = append(presentKey(after), 0)
		}
		c.KV.Ascend(from, to, func(key, value []byte) bool {
			if known, err := CheckRecord(key, value); !known || err != nil {
				return true // already reported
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

// presentEnd is behind the last key of a block that is here.
func presentEnd() []byte {
	end := bytes.Clone(keyPresent)
	end[len(end)-1]++
	return end
}

// checkPresent checks a recorded block.
func (c *Checker) checkPresent(ctx context.Context, h Hash, value []byte, here bool, found *Inventory) error {
	size := int64(binary.BigEndian.Uint64(value))
	found.Blocks++
	found.Bytes += size
	if !c.referenced(h) {
		found.Unreferenced++
	}
	if !here && c.partial {
		found.Away++
		return nil
	}
	if !here {
		c.Fault("block %v: recorded as present, without a file", h)
		return nil
	}
	if !c.Content {
		return nil
	}
	stored, err := c.Disk.Read(ctx, h, c.buf[:0])
	c.buf = stored
	if err == nil && int64(len(stored)) != size {
		err = fmt.Errorf("block %v: a file of %d bytes, recorded as %d: %w", h, len(stored), size, ErrCorrupt)
	}
	if err == nil {
		err = c.codecs.verify(ctx, stored, h)
	}
	if errors.Is(err, ErrCorrupt) || errors.Is(err, ErrDisk) || errors.Is(err, ErrNotFound) {
		c.Fault("%w", err)
		return nil
	}
	return err
}

// referenced reports whether a block has a live reference.
func (c *Checker) referenced(h Hash) (live bool) {
	err := c.Rows.refs.ScanAt(c.KV, h[:], func(_ []byte, v refRow) bool {
		live = v.live()
		return !live
	})
	return live || err != nil // an unreadable reference may be live
}

// Forget deletes the records of blocks that are not on the disk, and queues those blocks for repair. It is
// for a store that is newer or older than its disk. It returns their number.
func Forget(ctx context.Context, store kv.Store, disk Disk) (gone int, err error) {
	for after, more := (Hash{}), true; more; {
		page, err := disk.List(ctx, after, listMax)
		if err != nil {
			return gone, err
		}
		from, to := append(presentKey(after), 0), presentEnd()
		if more = len(page) == listMax; more {
			after = page[len(page)-1]
			to = append(presentKey(after), 0)
		}
		here := map[Hash]bool{}
		for _, h := range page {
			here[h] = true
		}
		err = store.Update(ctx, func(w kv.Writer) error {
			var lost [][]byte
			w.Ascend(from, to, func(key, value []byte) bool {
				known, err := CheckRecord(key, value)
				if known && err == nil && !here[Hash(key[len(keyPresent):])] {
					lost = append(lost, bytes.Clone(key))
				}
				return true
			})
			for _, key := range lost {
				w.Delete(key)
				queueRepair(w, Hash(key[len(keyPresent):]), reasonLost) // resync checks for live references
			}
			gone += len(lost)
			return nil
		})
		if err != nil {
			return gone, err
		}
	}
	return gone, nil
}
