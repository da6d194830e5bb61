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

// rangeAsk asks to compare a key range. Digest is the asker's.
type rangeAsk struct {
	rowkey.Range
	Digest merkle.Digest `cbor:"3,keyasint"`
}

// rangeAnswer describes the answerer's rows in a key range: the same, or subranges with their digests, or
// single rows.
type rangeAnswer struct {
	Same bool `cbor:"1,keyasint,omitempty"`
	// Later means that the answer was full. Ask again.
	Later bool `cbor:"2,keyasint,omitempty"`
	// Starts are the first keys of the subranges, without that of the first one. Digests are those of all
	// subranges.
	Starts  [][]byte        `cbor:"3,keyasint,omitempty"`
	Digests []merkle.Digest `cbor:"4,keyasint,omitempty"`
	// Keys and Sums are the rows up to Next. Keys lack their common Prefix. Next is the first key left out,
	// empty if there is none.
	Prefix []byte   `cbor:"5,keyasint,omitempty"`
	Keys   [][]byte `cbor:"6,keyasint,omitempty"`
	Sums   []uint64 `cbor:"7,keyasint,omitempty"`
	Next   []byte   `cbor:"8,keyasint,omitempty"`
}

type compareRequest struct {
	Asks []rangeAsk `cbor:"1,keyasint"`
	// Source is the state that the answerer must be in; zero: any.
	Source migration.Source `cbor:"2,keyasint,omitzero"`
}

type compareResponse struct {
	Answers []rangeAnswer `cbor:"1,keyasint,omitempty"`
}

// methodCompare goes from a replica to another one: it compares digests of key ranges, level by level
// (Merkle tree, anti-entropy).
var methodCompare = rpc.NewMethod[compareRequest, compareResponse]("table.compare", rpc.Bulk)

// handleCompare answers from one snapshot.
func (r *Repairer) handleCompare(_ context.Context, _ rt.NodeID, req *compareRequest) (*compareResponse,
	error) {
	if len(req.Asks) > asksMax {
		return nil, fmt.Errorf("comparison of %d ranges, at most %d: %w", len(req.Asks), asksMax,
			replica.ErrMalformedRow)
	}
	resp := &compareResponse{Answers: make([]rangeAnswer, len(req.Asks))}
	for _, ask := range req.Asks {
		if len(ask.Lo) == 0 || ask.Lo[0] != rowkey.First || bytes.Compare(ask.Lo, ask.Hi) >= 0 {
			return nil, fmt.Errorf("comparison of [%x, %x): %w", ask.Lo, ask.Hi, replica.ErrMalformedRow)
		}
	}
	size := 0
	err := r.store.View(func(snap kv.Reader) error {
		if err := migration.AdmitSync(r.env, snap, req.Source); err != nil {
			return err
		}
		for i, ask := range req.Asks {
			if size > answerBytesMax {
				resp.Answers[i].Later = true
				continue
			}
			resp.Answers[i] = answer(r.rows.Digests(snap), ask)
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

// answer compares a key range with this node's rows.
func answer(v merkle.View, ask rangeAsk) (a rangeAnswer) {
	mine := v.Digest(ask.Range)
	if mine == ask.Digest {
		return rangeAnswer{Same: true}
	}
	a.Starts = v.Split(ask.Range, mine.Rows)
	if len(a.Starts) > 0 {
		for _, part := range ask.Range.SplitAt(a.Starts) {
			a.Digests = append(a.Digests, v.Digest(part))
		}
		return a
	}
	rows, next := v.List(ask.Range, listPageMax)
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
