package block

import "fmt"

// Part is one disk of a MultiDisk.
type Part struct {
	ID   string // names the disk for ever; empty only for an unknown disk
	Name string // its path, for messages
	Disk Disk   // nil if it could not be opened
	// Failed is why the disk is not in use; nil for a disk in use.
	Failed error
	// Weight is its share of the blocks, in bytes. 0: its blocks are moved to the other disks.
	Weight int64
}

// MultiDisk is a Disk made of several. Read finds a block on any disk in use. Write stores it on its home,
// and removes it from the others.
type MultiDisk interface {
	Disk
	// Parts returns the current disks, in an order that does not change.
	Parts() []Part
	// Home is the index in Parts of the disk that a block belongs on; -1 if none is in use.
	Home(Hash) int
	// Watch calls f, which must not block, whenever a disk fails. There is one watcher.
	Watch(f func())
}

// soleDisk is the id of a disk that is alone.
const soleDisk = "the disk"

// Parts are the disks of this node.
func (s *Store) Parts() []Part {
	if p, ok := s.disk.(MultiDisk); ok {
		return p.Parts()
	}
	return []Part{{ID: soleDisk, Name: soleDisk, Disk: s.disk, Weight: 1}}
}

// home is the index in Parts of the disk that a block belongs on.
func (s *Store) home(h Hash) int {
	if p, ok := s.disk.(MultiDisk); ok {
		return p.Home(h)
	}
	return 0
}

// Absent returns, for each disk that is not in use, its path and the reason, in the order of parts.
func Absent(parts []Part) (why []error) {
	for _, p := range parts {
		if p.Failed != nil {
			why = append(why, fmt.Errorf("the disk at %s is not in use: %w", p.Name, p.Failed))
		}
	}
	return why
}
