package replica

import "granary/core/lib/hlc"

// FetchResponse is a replica's response to a read or to a PaxosRequest: its rows, and its Paxos state for them.
type FetchResponse struct {
	Rows []Row `cbor:"1,keyasint,omitempty"`
	// Purged is the replica's purge mark, up to which tombstones may have been removed. In a read, version 0.1
	// sets it only if Rows is empty.
	Purged hlc.Stamp `cbor:"2,keyasint,omitempty"`
	// PaxosReply answers a PaxosRequest. A plain read sets only its Accepted field.
	PaxosReply `cbor:"3,keyasint,omitzero"`

	Code string `cbor:"4,keyasint,omitempty"` // Refusal.Code if the request was refused
	Msg  string `cbor:"5,keyasint,omitempty"`

	// NewerLayout is set in the response to a read whose plan lacks the replica's newest layout. The rows are complete,
	// but may include writes that have yet to reach the new replicas.
	NewerLayout bool `cbor:"6,keyasint,omitempty"`

	// MissingDependents replaces all other fields if the replica lacks some of PaxosRequest.Dependents.
	MissingDependents []DependentRef `cbor:"7,keyasint,omitempty"`

	// MatchesDigest is set in the response to a read if Rows was left out, because the rows have the digest that the
	// request named. The other fields are complete.
	MatchesDigest bool `cbor:"8,keyasint,omitempty"`

	// Standing is that of the requested row. It is set only in the response to a read that asks for it.
	Standing Standing `cbor:"9,keyasint,omitempty"`
}
