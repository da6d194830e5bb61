package replica

import (
	"bytes"
	"cmp"

	"granary/core/lib/hlc"
)

// Ballot orders the attempts to decide which state follows another one, by stamp, then by id.
// Source: Paxos (Lamport).
type Ballot struct {
	Stamp hlc.Stamp `cbor:"1,keyasint"`
	ID    [16]byte  `cbor:"2,keyasint"`
}

// Compare returns -1, 0 or 1 as b is lower than, the same as, or higher than o.
func (b Ballot) Compare(o Ballot) int {
	return cmp.Or(cmp.Compare(b.Stamp, o.Stamp), bytes.Compare(b.ID[:], o.ID[:]))
}

// Higher returns the higher one of two ballots.
func (b Ballot) Higher(o Ballot) Ballot {
	if b.Compare(o) < 0 {
		return o
	}
	return b
}

// Head orders the states of a voted row. The zero Head is the oldest.
//
// Plain writes are ordered by stamp, then by id. A conditional write follows directly behind the state that
// it replaced, Base. It has the same Root: the plain write that began the chain. So no plain write fits in
// between: it is older than the whole chain, or newer.
//
// Source: the carstamps of Gryff (Burke, Cheng and Lloyd, 2020).
type Head struct {
	Stamp hlc.Stamp `cbor:"1,keyasint"`
	ID    [16]byte  `cbor:"2,keyasint"`
	Chain `cbor:"3,keyasint,omitzero"`
}

// Chain is the place of a conditional write behind a plain one. It is zero for a plain write.
type Chain struct {
	Root Ballot `cbor:"1,keyasint"`
	Base Ballot `cbor:"2,keyasint"`
	// Past has the beginnings of the ids of the last states before Base, the newest first. So a write that
	// was overtaken by others finds out whether it happened. If Base is a purge mark, these are the states
	// that the mark stands in for: see [State.Next].
	Past [12][8]byte `cbor:"3,keyasint"`
}

// Conditional reports whether the state was written under a condition.
func (h Head) Conditional() bool { return h.Chain != Chain{} }

// own returns the stamp and id of the write itself.
func (h Head) own() Ballot { return Ballot{h.Stamp, h.ID} }

// root returns the plain write that began the chain.
func (h Head) root() Ballot {
	if h.Conditional() {
		return h.Root
	}
	return h.own()
}

// Compare returns -1, 0 or 1 as h is older than, the same as, or newer than o.
func (h Head) Compare(o Head) int {
	if c := h.root().Compare(o.root()); c != 0 || !h.Conditional() && !o.Conditional() {
		return c
	}
	var a, b Ballot
	if h.Conditional() {
		a = h.own()
	}
	if o.Conditional() {
		b = o.own()
	}
	return a.Compare(b)
}

// Next returns the head of a state that replaces h under a condition. id is its own, and so is stamp if it is
// later than that of h. A writer's clock may be behind h, and two clocks may show the same.
func (h Head) Next(stamp hlc.Stamp, id [16]byte) Head {
	if h.Conditional() {
		stamp = max(stamp, h.Stamp+1)
	}
	next := Head{stamp, id, Chain{Root: h.root(), Base: h.own()}}
	next.Past[0] = [8]byte(h.Base.ID[:8])
	copy(next.Past[1:], h.Past[:])
	return next
}

// history returns the id prefixes of h and of the states before it, newest first. Zeros follow the oldest one
// if the history is complete.
func (h Head) history() [][8]byte {
	return append([][8]byte{[8]byte(h.ID[:8]), [8]byte(h.Base.ID[:8])}, h.Past[:]...)
}

// Fate reports whether a proposal was decided, given the state h that a write quorum holds after a higher
// ballot was prepared. known is false if a plain write came between, or too many conditional ones.
//
// The two may have different roots without any plain write, since replicas raise their purge marks at
// different times. A write that a purge mark covers is older than any request in progress, so it cannot have
// replaced the proposal.
func (h Head) Fate(proposed Head) (happened, known bool) {
	replaced := [8]byte(proposed.Base.ID[:8])
	switch {
	case !h.Conditional():
		return false, false
	case h.Root == proposed.Root:
	case h.Compare(proposed) < 0: // the state would be at least the proposal
		return false, true
	case h.Root.ID != lastID || proposed.Stamp <= h.Root.Stamp:
		return false, false
	case proposed.Base.ID == lastID:
		replaced = proposed.Past[0]
	}
	for _, id := range h.history() {
		switch id {
		case [8]byte(proposed.ID[:8]):
			return true, true
		case replaced, [8]byte{}:
			return false, true
		}
	}
	return false, false
}

// Replaced returns the head that a conditional write replaced, without the Base of that.
func (h Head) Replaced() Head {
	if h.Base == h.Root {
		return Head{Stamp: h.Base.Stamp, ID: h.Base.ID}
	}
	return Head{h.Base.Stamp, h.Base.ID, Chain{Root: h.Root}}
}

// Exceed returns the stamp that a plain write must exceed to be newer than h.
func (h Head) Exceed() hlc.Stamp { return h.root().Stamp }

// lastID is that of the newest head of a stamp.
var lastID = [16]byte(bytes.Repeat([]byte{0xff}, 16))
