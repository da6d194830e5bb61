package array

import (
	"sync/atomic"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
)

const (
	// badBlocksMax bounds the memory of a badBlocks.
	badBlocksMax = 4096
	// A bad block is read again after a growing delay, because the fault may have been in the cable.
	badBlockDelayMin = 10 * time.Minute
	badBlockDelayMax = 7 * 24 * time.Hour
)

// badBlocks keeps the errors of reads that failed only after their disk had counted as hung, and their callers had
// left. Without it, such a block would never be repaired, and each attempt would take the disk offline.
type badBlocks struct {
	env    rt.Env
	isUsed atomic.Bool // spares a sound disk the lock
	lock   rt.Locker
	blocks map[block.Hash]badBlock
}

type badBlock struct {
	err             error
	failedAt, delay time.Duration
}

func (b *badBlocks) add(h block.Hash, err error) {
	b.lock.Lock()
	defer b.lock.Unlock()
	if !b.isUsed.Swap(true) || len(b.blocks) >= badBlocksMax {
		b.blocks = map[block.Hash]badBlock{}
	}
	b.blocks[h] = badBlock{err, b.env.Now(), min(max(4*b.blocks[h].delay, badBlockDelayMin), badBlockDelayMax)}
}

// check returns the error of a block that should not be read now.
func (b *badBlocks) check(h block.Hash) error {
	if !b.isUsed.Load() {
		return nil
	}
	b.lock.Lock()
	defer b.lock.Unlock()
	if bad := b.blocks[h]; b.env.Now() < bad.failedAt+bad.delay {
		return bad.err
	}
	return nil
}

func (b *badBlocks) remove(h block.Hash) {
	if b.isUsed.Load() {
		b.lock.Lock()
		defer b.lock.Unlock()
		delete(b.blocks, h)
	}
}
