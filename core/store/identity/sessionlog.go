package identity

import (
	"encoding/binary"
	"time"

	"granary/core/lib/crdt"
)

// SessionsMax is the number of console sessions that the row of a user can describe. Beyond it, the oldest ones end.
const SessionsMax = 256

// signInID identifies a console session among those of its user. The high bits are the time of the sign-in in Unix
// seconds or later, so that IDs are ordered by age. The low bits are random.
type signInID = crdt.UintKey

const signInRandomBits = 30

// firstSignInID returns the lowest ID of a sign-in at the given time.
func firstSignInID(t time.Time) signInID { return signInID(max(t.Unix(), 0)) << signInRandomBits }

// sessionLog records what has happened to the console sessions of a user since they began. A session has no entry
// until it is signed out or its use is recorded, so a sign-in writes nothing.
type sessionLog struct {
	// Floor ends all sessions with a lower ID. An entry is dropped only by raising Floor above it, so garbage
	// collection cannot revive a session, whatever the clocks show.
	Floor   signInID                         `cbor:"1,keyasint,omitempty"`
	Entries crdt.Map[signInID, sessionEntry] `cbor:"2,keyasint,omitzero"`
}

type sessionEntry struct {
	LastUsed int64 `cbor:"1,keyasint,omitempty"` // Unix seconds
	Ended    bool  `cbor:"2,keyasint,omitempty"`
}

// Join implements crdt.Lattice. No use undoes a sign-out.
func (e sessionEntry) Join(o sessionEntry) sessionEntry {
	return sessionEntry{LastUsed: max(e.LastUsed, o.LastUsed), Ended: e.Ended || o.Ended}
}

// Join implements crdt.Lattice. It keeps the newest SessionsMax entries from the higher floor on.
func (l sessionLog) Join(o sessionLog) sessionLog {
	floor, entries := max(l.Floor, o.Floor), l.Entries.Join(o.Entries)
	excess := entries.Len() - SessionsMax
	for id := range entries.All() {
		if excess <= 0 {
			break
		}
		floor, excess = max(floor, id+1), excess-1
	}
	keep := func(id signInID, e sessionEntry) (sessionEntry, bool) { return e, id >= floor }
	return sessionLog{Floor: floor, Entries: entries.FilterMap(keep)}
}

// record returns the log with an entry merged in, and without the sessions that began before oldest.
func (l sessionLog) record(id signInID, e sessionEntry, oldest time.Time) sessionLog {
	change := sessionLog{Floor: firstSignInID(oldest)}
	change.Entries = change.Entries.JoinKey(id, e)
	return l.Join(change)
}

func (l sessionLog) hasEnded(id signInID) bool {
	e, _ := l.Entries.Get(id)
	return e.Ended || id < l.Floor
}

// newID returns an ID above all that the log mentions, so that a clock that was once ahead cannot make new sessions
// look like the oldest. random must have four bytes.
func (l sessionLog) newID(now time.Time, random []byte) signInID {
	highest := l.Floor
	for id := range l.Entries.All() {
		highest = id
	}
	nextSecond := (highest>>signInRandomBits + 1) << signInRandomBits
	return max(firstSignInID(now), nextSecond) | signInID(binary.BigEndian.Uint32(random)%(1<<signInRandomBits))
}
