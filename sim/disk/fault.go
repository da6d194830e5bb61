package disk

import (
	"math/rand/v2"
	"time"

	"granary/core/store/block"
)

// Timing is the latency and throughput model of a disk. A nil function means zero latency.
type Timing struct {
	// Seek draws the latency of each create, write, rename, unlink, read and list.
	Seek func(r *rand.Rand) time.Duration
	// Sync draws the latency of each file or directory sync.
	Sync func(r *rand.Rand) time.Duration
	// BytesPerSecond is the total throughput of all reads and writes; 0: no limit.
	BytesPerSecond int64
}

// SSDTiming returns the timing of an ordinary solid-state drive.
func SSDTiming() Timing {
	return Timing{
		Seek:           uniformDuration(20*time.Microsecond, 120*time.Microsecond),
		Sync:           uniformDuration(150*time.Microsecond, time.Millisecond),
		BytesPerSecond: 400 << 20,
	}
}

func uniformDuration(low, high time.Duration) func(*rand.Rand) time.Duration {
	return func(r *rand.Rand) time.Duration { return low + time.Duration(r.Int64N(int64(high-low))) }
}

// FailNthSync makes the nth upcoming sync of a Write fail, counting from 0. The node's Disk then rejects every
// later Write.
func (i *Image) FailNthSync(n int) { i.failSync = n + 1 }

// CancelSyncFailure cancels a FailNthSync that has not taken effect yet.
func (i *Image) CancelSyncFailure() { i.failSync = 0 }

// DeferErasure makes removed and replaced files keep their space until ResumeErasure, like the records of a pack during
// a recovery hold. A full disk then also refuses to replace a file with a smaller one.
func (i *Image) DeferErasure() { i.defersErasure = true }

// ResumeErasure ends DeferErasure, and frees the space.
func (i *Image) ResumeErasure() {
	i.used -= i.unerased
	i.defersErasure, i.unerased = false, 0
}

// RandomFile returns a random visible file; ok is false if there is none.
func (i *Image) RandomFile(r *rand.Rand) (h block.Hash, ok bool) {
	files := i.Files()
	if len(files) == 0 {
		return h, false
	}
	return files[r.IntN(len(files))], true
}

// FlipBit flips the given bit, modulo the file's length in bits, in the file named h. It returns false if the
// file is missing or empty.
func (i *Image) FlipBit(h block.Hash, bit uint64) bool {
	n := i.lookupInode(h)
	if n == nil || len(n.data) == 0 {
		return false
	}
	bit %= uint64(len(n.data)) * 8
	n.data = append([]byte(nil), n.data...)
	n.data[bit/8] ^= 1 << (bit % 8)
	return true
}

// BreakSector makes every Read of the file under h fail with ErrReadFailed until the file is written again. It
// reports false if there is no file.
func (i *Image) BreakSector(h block.Hash) bool {
	n := i.lookupInode(h)
	if n == nil {
		return false
	}
	n.badSector = true
	return true
}

// HasBadSector reports whether BreakSector has made the file under h unreadable.
func (i *Image) HasBadSector(h block.Hash) bool {
	n := i.lookupInode(h)
	return n != nil && n.badSector
}

// misdirectPage simulates a misdirected write: one page of the new inode n lands in a random existing file
// and is zeroed in n. It returns false if there is no other file.
func (i *Image) misdirectPage(r *rand.Rand, n *inode) bool {
	h, ok := i.RandomFile(r)
	if !ok || len(n.data) == 0 {
		return false
	}
	from := r.IntN((len(n.data)+PageSize-1)/PageSize) * PageSize
	page := append([]byte(nil), n.data[from:min(from+PageSize, len(n.data))]...)
	clear(n.data[from : from+len(page)])

	victim := i.lookupInode(h)
	victim.data = append([]byte(nil), victim.data...)
	at := 0
	if p := len(victim.data) / PageSize; p > 0 {
		at = r.IntN(p) * PageSize
	}
	copy(victim.data[at:], page)
	return true
}
