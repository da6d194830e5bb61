package repair

import (
	"bytes"
	"context"
	"fmt"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// rangeQuery asks a peer to compare a key range with the requester's Digest of that range.
type rangeQuery struct {
	rowkey.Range
	Digest merkle.Fingerprint `cbor:"3,keyasint"`
}

// rangeAnswer is the responder's result for a rangeQuery. It reports that the digests match, or lists
// subranges with their digests, or lists individual rows.
type rangeAnswer struct {
	Same bool `cbor:"1,keyasint,omitempty"`
	// Deferred is set if the response had no space or time left for this range. The requester must ask again.
	Deferred bool `cbor:"2,keyasint,omitempty"`
	// Starts holds the start keys of all subranges except the first. Digests holds the digests of all
	// subranges.
	Starts  [][]byte             `cbor:"3,keyasint,omitempty"`
	Digests []merkle.Fingerprint `cbor:"4,keyasint,omitempty"`
	// Keys and Sums list the keys and hashes of the rows before Next, with the common Prefix removed from the
	// keys. Next is the first omitted key, or empty if the list is complete.
	Prefix []byte   `cbor:"5,keyasint,omitempty"`
	Keys   [][]byte `cbor:"6,keyasint,omitempty"`
	Sums   []uint64 `cbor:"7,keyasint,omitempty"`
	Next   []byte   `cbor:"8,keyasint,omitempty"`
}

type compareRequest struct {
	Queries []rangeQuery `cbor:"1,keyasint"`
	// Source is the migration state that the responder must be in. The zero value accepts any state.
	Source migration.SourceRequirement `cbor:"2,keyasint,omitzero"`
}

type compareResponse struct {
	Answers []rangeAnswer `cbor:"1,keyasint,omitempty"`
}

// methodCompare compares the Merkle tree digests of key ranges with another replica, one level at a time,
// during anti-entropy.
var methodCompare = rpc.NewMethod[compareRequest, compareResponse]("table.compare", rpc.Bulk)

// handleCompare answers all range queries of a request from one snapshot.
func (r *Repairer) handleCompare(_ context.Context, _ rt.NodeID, req *compareRequest) (*compareResponse, error) {
	if len(req.Queries) > queriesMax {
		return nil, fmt.Errorf("comparison of %d ranges, at most %d: %w", len(req.Queries), queriesMax,
			replica.ErrMalformedRow)
	}

	resp := &compareResponse{Answers: make([]rangeAnswer, len(req.Queries))}
	for _, ask := range req.Queries {
		if len(ask.Lo) == 0 || ask.Lo[0] != rowkey.First || bytes.Compare(ask.Lo, ask.Hi) >= 0 {
			return nil, fmt.Errorf("comparison of [%x, %x): %w", ask.Lo, ask.Hi, replica.ErrMalformedRow)
		}
	}

	size, deadline := 0, r.Env.Now()+answerTimeMax
	err := r.store.View(func(snap kv.Reader) error {
		if err := migration.AdmitSyncSource(r.Env, snap, req.Source); err != nil {
			return err
		}
		for i, ask := range req.Queries {
			isOverdue := i > 0 && r.Env.Now() >= deadline
			if size > r.limits.compareBytes || isOverdue {
				resp.Answers[i].Deferred = true
				continue
			}
			resp.Answers[i] = compareRange(r.Rows.MerkleView(snap), ask, r.limits.listPage)
			size += resp.Answers[i].size()
		}
		return nil
	})
	return resp, err
}

func (a *rangeAnswer) size() (n int) {
	for _, k := range a.Starts {
		n += len(k) + 32
	}
	for _, k := range a.Keys {
		n += len(k) + 12
	}
	return n
}

// compareRange compares a peer's digest of a key range with the local rows. The answer lists at most pageRows rows.
func compareRange(v merkle.View, ask rangeQuery, pageRows int) (a rangeAnswer) {
	mine := v.Digest(ask.Range)
	if mine.Fingerprint() == ask.Digest {
		return rangeAnswer{Same: true}
	}

	a.Starts = v.Split(ask.Range, mine.Rows)
	if len(a.Starts) > 0 {
		for _, subrange := range ask.Range.SplitAt(a.Starts) {
			a.Digests = append(a.Digests, v.Digest(subrange).Fingerprint())
		}
		return a
	}

	rows, next := v.ListLeaves(ask.Range, pageRows)
	a.Next = next
	if len(rows) > 0 {
		a.Prefix = commonPrefix(rows[0].Key, rows[len(rows)-1].Key)
	}

	for _, row := range rows {
		a.Keys = append(a.Keys, row.Key[len(a.Prefix):])
		a.Sums = append(a.Sums, row.Sum)
	}
	return a
}

func commonPrefix(a, b []byte) []byte {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return a[:n]
}
