package replica

import (
	"bytes"
	"cmp"

	"granary/core/lib/hlc"
)

// Ballot is a Paxos ballot number. It orders competing attempts to decide the successor of a row's state, by
// timestamp and then by ID.
// Source: Paxos (Lamport).
type Ballot struct {
	Stamp hlc.Stamp `cbor:"1,keyasint"`
	ID    [16]byte  `cbor:"2,keyasint"`
}

// Compare returns -1, 0 or 1 as b is lower than, the same as, or higher than o.
func (b Ballot) Compare(o Ballot) int {
	return cmp.Or(cmp.Compare(b.Stamp, o.Stamp), bytes.Compare(b.ID[:], o.ID[:]))
}

// Max returns the higher of two ballots.
func (b Ballot) Max(o Ballot) Ballot {
	if b.Compare(o) < 0 {
		return o
	}
	return b
}

// IsClosedStamp reports whether b stands for a replica's closed timestamp, and not for the attempt of a coordinator.
func (b Ballot) IsClosedStamp() bool { return b.ID == maxID }

// Head is the version of a voted row. Heads are totally ordered, and the zero Head is the oldest.
//
// Plain (unconditional) writes are ordered by timestamp and then by ID. A conditional write sorts directly
// after Base, the state that it replaced, and inherits that state's Root, the plain write that started the
// chain. No plain write can sort between the two: it is either older or newer than the whole chain.
//
// Source: the carstamps of Gryff (Burke, Cheng and Lloyd, 2020).
type Head struct {
	Stamp hlc.Stamp `cbor:"1,keyasint"`
	ID    [16]byte  `cbor:"2,keyasint"`
	Chain `cbor:"3,keyasint,omitzero"`
}

// Chain locates a conditional write in the sequence of conditional writes that follows a plain write. It is
// zero for a plain write.
type Chain struct {
	Root Ballot `cbor:"1,keyasint"`
	Base Ballot `cbor:"2,keyasint"`
	// Ancestors holds the ID prefixes of the states before Base, newest first. It lets a coordinator whose
	// write was overtaken determine whether the write took effect. If Base is a purge mark, Ancestors lists
	// the states that the mark replaces; see [PaxosState.NextHead].
	Ancestors [12][8]byte `cbor:"3,keyasint"`
}

// IsConditional reports whether h belongs to a conditional write.
func (h Head) IsConditional() bool { return h.Chain != Chain{} }

// ownBallot returns the timestamp and ID of the write itself, without its chain.
func (h Head) ownBallot() Ballot { return Ballot{h.Stamp, h.ID} }

// rootBallot returns the timestamp and ID of the plain write that started h's chain.
func (h Head) rootBallot() Ballot {
	if h.IsConditional() {
		return h.Root
	}
	return h.ownBallot()
}

// Compare returns -1, 0 or 1 as h is older than, the same as, or newer than o.
func (h Head) Compare(o Head) int {
	if c := h.rootBallot().Compare(o.rootBallot()); c != 0 || (!h.IsConditional() && !o.IsConditional()) {
		return c
	}
	var a, b Ballot
	if h.IsConditional() {
		a = h.ownBallot()
	}
	if o.IsConditional() {
		b = o.ownBallot()
	}
	return a.Compare(b)
}

// Next returns the head of a conditional write that replaces h. The result has the given id and stamp, except
// that the timestamp is raised above h's if h is conditional too, because the writer's clock may lag behind h
// or equal it.
func (h Head) Next(stamp hlc.Stamp, id [16]byte) Head {
	if h.IsConditional() {
		stamp = max(stamp, h.Stamp+1)
	}
	next := Head{stamp, id, Chain{Root: h.rootBallot(), Base: h.ownBallot()}}
	next.Ancestors[0] = [8]byte(h.Base.ID[:8])
	copy(next.Ancestors[1:], h.Ancestors[:])
	return next
}

// ancestorIDs returns the ID prefixes of h and of its predecessors, newest first. If the list is complete,
// zeros follow the oldest entry.
func (h Head) ancestorIDs() [][8]byte {
	return append([][8]byte{[8]byte(h.ID[:8]), [8]byte(h.Base.ID[:8])}, h.Ancestors[:]...)
}

// ProposalOutcome reports whether a proposal was decided, given the head h that a write quorum holds after a higher
// ballot was prepared. known is false if a plain write or too many conditional writes have intervened.
//
// h and proposed can have different roots without an intervening plain write, because replicas raise their
// purge marks at different times. A write below a purge mark is older than any request in progress, so it
// cannot have replaced the proposal.
func (h Head) ProposalOutcome(proposed Head) (decided, known bool) {
	replaced := [8]byte(proposed.Base.ID[:8])
	switch {
	case !h.IsConditional():
		return false, false
	case h.Compare(proposed) < 0:
		// A decided proposal would not be newer than h. Its ID proves nothing, since a repeated request has it too.
		return false, true
	case h.Root == proposed.Root:
	case h.Root.ID != maxID || proposed.Stamp <= h.Root.Stamp:
		return false, false
	case proposed.Base.ID == maxID:
		replaced = proposed.Ancestors[0]
	}

	for _, id := range h.ancestorIDs() {
		switch id {
		case [8]byte(proposed.ID[:8]):
			return true, true
		case replaced, [8]byte{}:
			return false, true
		}
	}
	return false, false
}

// Replaced returns the head that the conditional write h replaced. The Base of the result is not filled in.
func (h Head) Replaced() Head {
	if h.Base == h.Root {
		return Head{Stamp: h.Base.Stamp, ID: h.Base.ID}
	}
	return Head{h.Base.Stamp, h.Base.ID, Chain{Root: h.Root}}
}

// RootStamp returns the timestamp of the plain write that started h's chain. A plain write must exceed it to
// be newer than h.
func (h Head) RootStamp() hlc.Stamp { return h.rootBallot().Stamp }

// maxID is the highest possible ID. A head with this ID sorts after all other heads with the same timestamp.
var maxID = [16]byte(bytes.Repeat([]byte{0xff}, 16))
