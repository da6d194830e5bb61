package local

import "time"

const (
	// TransitCheckInterval is how often resync asks again whether blocks are still in transit.
	TransitCheckInterval = 5 * time.Second
	// transitTTL is how long a sender's confirmation keeps a block from counting as missing. So does a reference that
	// is younger than recentRefAge, until the block's first survey, which takes seconds on a slow link.
	transitTTL   = 3 * TransitCheckInterval
	recentRefAge = 15 * time.Minute
	// recentMax is the number of blocks in one generation of a RecentBlocks.
	recentMax = 4096
)

// expect marks a block as in transit to this node for transitTTL.
func (q *RepairQueue) expect(h Hash) {
	until := q.env.Now() + transitTTL
	q.lock.Lock()
	defer q.lock.Unlock()
	q.incoming.Put(h, until)
}

func (q *RepairQueue) isExpected(h Hash) bool {
	now := q.env.Now()
	q.lock.Lock()
	defer q.lock.Unlock()
	until, _ := q.incoming.Get(h)
	return now < until
}

// RecentBlocks is a map that retains at least the recentMax blocks added last, and at most twice as many.
type RecentBlocks[V any] struct{ current, previous map[Hash]V }

// Put sets the value of a block.
func (r *RecentBlocks[V]) Put(h Hash, v V) {
	if r.current == nil || len(r.current) == recentMax {
		r.previous, r.current = r.current, map[Hash]V{}
	}
	r.current[h] = v
}

// Get returns the value of a block, if it is still retained.
func (r *RecentBlocks[V]) Get(h Hash) (v V, ok bool) {
	if v, ok = r.current[h]; !ok {
		v, ok = r.previous[h]
	}
	return v, ok
}

// isInTransit reports whether the block of a repair queue entry is expected to arrive without a repair.
func (q *RepairQueue) isInTransit(key, record []byte) bool {
	rank := Rank(record[0])
	return (rank == RankUnknown || rank == RankInTransit) && repairCause(record[1]) == reasonNew &&
		q.isExpected(Hash(key[len(key)-len(Hash{}):]))
}
