package zipdownload

import (
	"math"

	"granary/core/lib/limit"
	"granary/core/rt"
)

// Memory holds the memory that the downloads of a node may use, in bytes.
type Memory struct {
	Indexes    *limit.Semaphore
	Guests     *limit.Semaphore // counts the part of Indexes that each key holds at each address
	Prefetches *limit.Semaphore
}

// NewMemory returns the memory of a node without downloads.
func NewMemory(env rt.Env) *Memory {
	return &Memory{
		Indexes:    limit.NewSemaphore(env, nodeIndexBytesMax),
		Guests:     limit.NewSemaphore(env, math.MaxInt64),
		Prefetches: limit.NewSemaphore(env, nodePrefetchBytesMax),
	}
}

// guestOf returns one name for the pair of a client's address and key.
func guestOf(client limit.Client) limit.Client {
	return limit.Client{Credential: client.Address + " " + client.Credential}
}

// ReserveIndex charges n bytes of an index to a client and the node, and reports whether they were available.
func (m *Memory) ReserveIndex(client limit.Client, n int64) bool {
	guest := guestOf(client)
	m.Guests.TryAcquireShare(guest, n) // cannot fail, since the capacity is unlimited
	if m.Guests.UnitsHeldBy(guest) > guestIndexBytesMax || !m.Indexes.TryAcquireShare(client, n) {
		m.Guests.Release(guest, n)
		return false
	}
	return true
}

// ReleaseIndex returns n bytes that ReserveIndex has charged.
func (m *Memory) ReleaseIndex(client limit.Client, n int64) {
	m.Indexes.Release(client, n)
	m.Guests.Release(guestOf(client), n)
}
