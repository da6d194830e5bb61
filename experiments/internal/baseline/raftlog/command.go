package raftlog

// commandKind is the operation of a command.
type commandKind uint8

const (
	put commandKind = iota + 1
	remove
	readIndex
	tryLock
	lock
	unlock
)

func (k commandKind) isLockOp() bool { return k >= tryLock }

// command is a client request. Only commands that modify state are appended to the log.
type command struct {
	ID    uint64      `cbor:"1,keyasint"` // chosen at random by the member that received the request
	Verb  commandKind `cbor:"2,keyasint"`
	Key   string      `cbor:"3,keyasint,omitempty"`
	Value []byte      `cbor:"4,keyasint,omitempty"`
	// Holder is, for unlock, the ID of the request that acquired the lock.
	Holder uint64 `cbor:"5,keyasint,omitempty"`
}

// response is the leader's reply to a command.
type response struct {
	// NotLeader is set if the member is not, or is no longer, the leader. The caller retries at the next
	// leader.
	NotLeader bool `cbor:"1,keyasint,omitempty"`
	// Index is, for readIndex, the position up to which the log has every acknowledged write.
	Index uint64 `cbor:"2,keyasint,omitempty"`
	// Holder is the ID of the request if it acquired the lock, and 0 otherwise.
	Holder uint64 `cbor:"3,keyasint,omitempty"`
}

// stateMachine is the key-value state built by applying the log. It is kept in memory only, so a restarted
// member replays its log.
type stateMachine struct {
	values map[string][]byte
	done   map[uint64]bool // IDs of applied requests; never pruned, because runs are short
}

func newStateMachine() *stateMachine {
	return &stateMachine{values: map[string][]byte{}, done: map[uint64]bool{}}
}

// apply executes a committed put or remove, unless the same request has already been applied.
func (s *stateMachine) apply(c command) {
	if s.done[c.ID] {
		return
	}
	s.done[c.ID] = true
	if c.Verb == put {
		s.values[c.Key] = c.Value
	} else {
		delete(s.values, c.Key)
	}
}
