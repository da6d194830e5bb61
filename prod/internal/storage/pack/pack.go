package pack

import (
	"crypto/sha256"
	"encoding/binary"
	"os"
	"path/filepath"
	"time"

	"granary/prod/internal/system/durable"
)

// pack is the state of one file. catalog.mu guards the fields after syncs.
type pack struct {
	path, name string
	number     uint64
	id         uint64 // identifies the pack in the index, without revealing the secret in its name
	slot       uint32
	inode      uint64
	syncs      durable.Coalescer

	// These belong to the catalog, and several parts change them.
	size    int64  // that the file should have
	lacking int64  // bytes of size that the file lacked when it was last used
	records int    // in the table
	garbage int64  // bytes in torn and dead records
	digest  uint64 // of the records in the table
	stamp   uint64 // the last one in the index; see computeStamp

	liveBytes   int64 // in live records
	quarantined int   // records

	// unerased has, by page, the garbage that has left the table and may have a bad sector. The index keeps
	// its entries, which tell a later scan that no unknown record begins in those pages.
	unerased map[uint32]record

	isChanged bool // the stamp is out of date
	isSuspect bool // the file may have data that the table lacks, so it gets no stamp
	isLinked  bool // it had other hard links when a record was to be erased

	// These belong to the indexFile. They enclose the entries of the live records in that file, in bytes.
	indexFrom, indexTo int64

	// These belong to the scanner.
	scanErr     error         // why a scan that it needs could not open it, or read some of its pages
	unread      []span        // those pages
	isGone      bool          // it has a scanErr, and has been deleted
	rescanAt    time.Time     // the earliest next attempt to scan a pack with a bad inode or unread pages
	rescanDelay time.Duration // the latest value of rescanBackoff

	// This belongs to the lister.
	completeIn int // the latest search that found the file at its full size, or 0

	// These belong to the eraser.
	erasures  []erasure // the records in the state erased, except for those that are being synced
	isSettled bool      // it has no records, and an attempt to delete it was made

	// These belong to the appender, and are used only in packs that this process has created.
	isActive bool
	syncErr  error    // set by the syncer if a sync was refused for space, after which the pack gets no more records
	appends  int      // in progress
	file     *os.File // shared by those, so that each sync sees the write errors of all
	next     uint32   // the page of the next record
	written  uint32   // pages before the first append that has failed or is incomplete
	durable  uint32   // the value of written before the last sync
	synced   int64    // the value of size before the last sync; unlike durable, it passes failed appends

	// This belongs to the compactor.
	unmovableBytes int64 // in the records that the last compaction had to leave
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

// addUnerased adds a torn or dead record to p.unerased. The caller must hold catalog.mu.
func (p *pack) addUnerased(r record) {
	if p.unerased == nil {
		p.unerased = map[uint32]record{}
	}
	p.unerased[r.page] = r
}

func (p *pack) needsRemoval() bool {
	return p.records+p.quarantined == 0 && !p.isActive && p.appends == 0 && !p.isSettled && p.scanErr == nil
}

func (p *pack) needsStamp() bool { return p.isChanged && !p.isSuspect && p.scanErr == nil }
