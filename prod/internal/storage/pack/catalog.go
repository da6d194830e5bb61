package pack

import (
	"golang.org/x/sys/unix"

	"granary/core/store/block"
)

// addPack gives a pack the next slot.
func (s *Store) addPack(p *pack) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.slot = uint32(len(s.packs))
	s.packs, s.byID[p.id] = append(s.packs, p), p
}

func (s *Store) packOf(r record) *pack {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.packs[r.slot]
}

// selectPacks returns the packs for which match, which runs under s.mu, returns true.
func (s *Store) selectPacks(match func(*pack) bool) (found []*pack) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.packs {
		if match(p) {
			found = append(found, p)
		}
	}
	return found
}

// selectRecords returns the records for which match, which runs under s.mu, returns true.
func (s *Store) selectRecords(match func(record) bool) (found []record) {
	for shard := range shards {
		s.mu.Lock()
		found = s.table.appendShard(found, shard, match)
		s.mu.Unlock()
	}
	return found
}

// lookUp returns the records that may belong to a block, oldest first.
func (s *Store) lookUp(h block.Hash) []record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.table.lookUp(s.table.keyOf(h))
}

// isCurrent reports whether a record is still in the table, and has the same state.
func (s *Store) isCurrent(r record) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, ok := s.table.get(r)
	return ok && now == r
}

// putLocked adds a record to the table, or changes its state.
func (s *Store) putLocked(r record) {
	s.deleteLocked(r)
	s.table.insert(r)
	s.packs[r.slot].account(r, 1)
}

func (s *Store) deleteLocked(r record) {
	if old, ok := s.table.delete(r); ok {
		s.packs[r.slot].account(old, -1)
	}
}

// add enters a record of block h into the table and the index.
func (s *Store) add(h block.Hash, r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.putLocked(r)
	s.logLocked(h, r)
}

// retire changes the state of a live record of block h to dead. It reports whether the record was live.
func (s *Store) retire(h block.Hash, r record) bool { return s.changeState(h, r, live, dead) }

// changeState reports whether a record of block h had the state from, and if so gives it the state to.
func (s *Store) changeState(h block.Hash, r record, from, to state) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now, ok := s.table.get(r); !ok || now.state != from {
		return false
	}
	r.state = to
	s.putLocked(r)
	s.logLocked(h, r)
	return true
}

// forget drops a record whose header cannot be verified, and leaves its bytes alone. The next Open scans them. h is the
// block that the record is presumed to belong to, or nil if the index lacks it. An entry for another block is ignored.
func (s *Store) forget(h *block.Hash, r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked(h, r)
}

// forgetLocked reports whether the record was current.
func (s *Store) forgetLocked(h *block.Hash, r record) bool {
	if now, ok := s.table.get(r); !ok || now != r {
		return false
	}
	s.deleteLocked(r)
	s.packs[r.slot].isSuspect = true
	if h != nil {
		r.state = erased
		s.logLocked(*h, r)
	}
	return true
}

// abandon is forget for a live record of block h that is being removed or replaced, and may have a bad
// sector. The index lists it as dead.
func (s *Store) abandon(h block.Hash, r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.forgetLocked(nil, r) {
		r.state = dead
		s.logLocked(h, r)
		s.packs[r.slot].addUnerased(r)
	}
}

func (s *Store) logLocked(h block.Hash, r record) {
	s.unsaved = indexEntry{h, s.packs[r.slot].id, r.page, r.pages, uint32(r.state)}.appendTo(s.unsaved)
}

func (s *Store) unsavedSize() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.unsaved)
}

func (s *Store) selectLive(shard byte) []record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.table.appendShard(nil, int(shard), func(r record) bool { return r.state == live })
}

func (s *Store) expectedSize(p *pack) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return p.size
}

// noteSize records a loss if a pack has shrunk. Because of appends, expected must have been read before actual.
func (s *Store) noteSize(p *pack, actual, expected int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	lacking := max(0, expected-actual)
	if lacking > p.lacking && p.liveBytes > 0 {
		s.hasLoss.Store(true)
	}
	p.lacking = lacking
}

// noteLinks records and reports whether a pack has other hard links.
func (s *Store) noteLinks(p *pack, stat unix.Stat_t) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.isLinked = stat.Nlink > 1
	return p.isLinked
}
