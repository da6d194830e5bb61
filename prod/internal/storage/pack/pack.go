package pack

import (
	"crypto/sha256"
	"encoding/binary"
	"os"
	"path/filepath"
	"time"

	"granary/prod/internal/system/durable"
)

// pack is the state of one file. Store.mu guards the fields after syncs.
type pack struct {
	path, name string
	number     uint64
	id         uint64 // identifies the pack in the index, without revealing the secret in its name
	slot       uint32
	inode      uint64
	syncs      durable.Coalescer

	size    int64  // that the file should have
	lacking int64  // bytes of size that the file lacked when it was last used
	records int    // in the table
	garbage int64  // bytes in torn and dead records
	digest  uint64 // of the records in the table
	stamp   uint64 // the last one in the index; see computeStamp

	liveBytes      int64 // in live records
	unmovableBytes int64 // in the records that the last compaction had to leave
	quarantined    int   // records

	// unerased has, by page, the garbage that has left the table and may have a bad sector. The index keeps
	// its entries, which tell a later scan that no unknown record begins in those pages.
	unerased map[uint32]record

	erasures   []erasure // the records in the state erased, except for those that are being synced
	completeIn int       // the latest search that found the file at its full size, or 0

	// indexFrom and indexTo enclose the entries of the live records in the index file, in bytes.
	indexFrom, indexTo int64

	isChanged bool   // the stamp is out of date
	isSuspect bool   // the file may have data that the table lacks, so it gets no stamp
	isSettled bool   // it has no records, and an attempt to delete it was made
	isLinked  bool   // it had other hard links when a record was to be erased
	scanErr   error  // why a scan that it needs could not open it, or read some of its pages
	unread    []span // those pages
	isGone    bool   // it has a scanErr, and has been deleted

	rescanAt    time.Time     // the earliest next attempt to scan a pack with a bad inode or unread pages
	rescanDelay time.Duration // the latest value of rescanBackoff

	// These are used only in packs that this process has created.
	isActive bool
	syncErr  error    // of a sync that was refused for space, after which the pack gets no more records
	appends  int      // in progress
	file     *os.File // shared by those, so that each sync sees the write errors of all
	next     uint32   // the page of the next record
	written  uint32   // pages before the first append that has failed or is incomplete
	durable  uint32   // the value of written before the last sync
	synced   int64    // the value of size before the last sync; unlike durable, it passes failed appends
}

func newPack(dir, name string, number uint64) *pack {
	sum := sha256.Sum256([]byte(name))
	return &pack{path: filepath.Join(dir, name), name: name, number: number, id: binary.BigEndian.Uint64(sum[:])}
}

// account updates the totals of a pack for a record that enters the table (sign 1) or leaves it (sign -1).
func (p *pack) account(r record, sign int) {
	p.records += sign
	if r.state == live {
		p.liveBytes += int64(sign) * offsetOf(r.pages)
	}
	if r.state == torn || r.state == dead {
		p.garbage += int64(sign) * offsetOf(r.pages)
	}
	p.digest ^= mix(uint64(r.page)<<32 | uint64(r.pages)<<2 | uint64(r.state))
	p.isChanged = true
}

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// addUnerased adds a torn or dead record to p.unerased. The caller must hold Store.mu.
func (p *pack) addUnerased(r record) {
	if p.unerased == nil {
		p.unerased = map[uint32]record{}
	}
	p.unerased[r.page] = r
}
