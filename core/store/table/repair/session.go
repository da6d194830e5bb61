package repair

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// Limits of a sync session.
const (
	// asksMax is how many key ranges one message compares.
	asksMax = 64
	// answerBytesMax bounds the bytes of one answer, plus at most one row.
	answerBytesMax = 1 << 20
	// flushRows is how many differing rows are collected before they are transferred.
	flushRows = 256
	// syncTimeout bounds the wait for one answer.
	syncTimeout = 30 * time.Second
	// listPageMax is how many rows are listed at once.
	listPageMax = 512
)

// session makes key ranges equal here and at a peer. It belongs to one task.
type session struct {
	r      *Repairer
	peer   rt.NodeID
	source migration.Source
	pace   Pace
	// marks are the peer's GC watermarks if this node copies the peer's rows, else nil.
	marks   map[layout.Prefix]hlc.Stamp
	stack   []rangeAsk    // to be compared; a stack stays short
	toPull  []merkle.Leaf // rows that differ or are only at the peer, with the peer's sum
	toOffer [][]byte      // rows that are only here
	done    Stats
	left    error // ErrFull or ErrAhead: why one side left out rows
}

// Stats counts the work of sync sessions.
type Stats struct {
	Rounds   int // messages there and back
	Bytes    int // of keys, digests and rows, both ways
	Received int // rows that differed or were missing here
	Sent     int // rows that differed or were missing at the peer
}

func (x Stats) add(y Stats) Stats {
	return Stats{x.Rounds + y.Rounds, x.Bytes + y.Bytes, x.Received + y.Received, x.Sent + y.Sent}
}

// Sync makes key ranges equal here and at a peer that is in the state source; zero: in any.
//
// Errors: migration.ErrOldLayout and migration.ErrSyncing if the peer is not in that state; replica.ErrFull
// if either side had no room for some rows; hlc.ErrAhead if the peer has rows that this node does not
// believe; those of pace, of calls and of the store. Work that was done stays.
func (r *Repairer) Sync(ctx context.Context, peer rt.NodeID, ranges []rowkey.Range, source migration.Source,
	pace Pace) (Stats, error) {
	return (&session{r: r, peer: peer, source: source, pace: pace}).run(ctx, ranges)
}

func (x *session) run(ctx context.Context, ranges []rowkey.Range) (Stats, error) {
	err := x.r.store.View(func(snap kv.Reader) error {
		for _, at := range slices.Backward(ranges) {
			x.stack = append(x.stack, rangeAsk{at, x.r.rows.Digests(snap).Digest(at)})
		}
		return nil
	})
	for err == nil && len(x.stack) > 0 {
		err = x.step(ctx)
	}
	if err == nil {
		err = x.flush(ctx)
	}
	return x.done, cmp.Or(err, x.left)
}

// account counts a message of the given bytes, and paces the session.
func (x *session) account(ctx context.Context, bytes int) error {
	x.done.Rounds++
	x.done.Bytes += bytes
	return x.pace(ctx, bytes)
}

// step compares the key ranges at the top of the stack.
func (x *session) step(ctx context.Context) error {
	n := max(0, len(x.stack)-asksMax)
	asks := slices.Clone(x.stack[n:])
	x.stack = x.stack[:n]
	cctx, cancel := x.r.env.WithTimeout(ctx, syncTimeout)
	defer cancel()
	resp, err := methodCompare.Call(cctx, x.r.endpoint, x.peer, &compareRequest{asks, x.source})
	if err != nil {
		return err
	}
	if len(resp.Answers) != len(asks) {
		return fmt.Errorf("%d answers to %d ranges: %w", len(resp.Answers), len(asks),
			replica.ErrMalformedRow)
	}
	size := 0
	for i, ask := range asks {
		size += len(ask.Lo) + len(ask.Hi) + 32 + resp.Answers[i].size()
	}
	if err := x.account(ctx, size); err != nil {
		return err
	}
	for i, ask := range asks {
		if err := x.handleAnswer(ctx, ask, resp.Answers[i]); err != nil {
			return err
		}
	}
	return nil
}

// handleAnswer queues the work that an answer shows.
func (x *session) handleAnswer(ctx context.Context, ask rangeAsk, a rangeAnswer) error {
	switch {
	case a.Same:
		return nil
	case a.Later:
		x.stack = append(x.stack, ask)
		return nil
	case len(a.Starts) > 0:
		return x.narrow(ask.Range, a)
	}
	if len(a.Sums) != len(a.Keys) {
		return fmt.Errorf("%d keys with %d sums: %w", len(a.Keys), len(a.Sums), replica.ErrMalformedRow)
	}
	rest := ask.Range
	if len(a.Next) > 0 {
		rest.Hi = a.Next
		x.stack = append(x.stack, rangeAsk{Range: rowkey.Range{Lo: a.Next, Hi: ask.Hi}})
		if err := x.renew(&x.stack[len(x.stack)-1]); err != nil {
			return err
		}
	}
	theirs := make([]merkle.Leaf, len(a.Keys))
	for i, k := range a.Keys {
		theirs[i] = merkle.Leaf{Key: slices.Concat(a.Prefix, k), Sum: a.Sums[i]}
	}
	return x.match(ctx, rest, theirs)
}

// renew computes the digest of a range again.
func (x *session) renew(ask *rangeAsk) error {
	return x.r.store.View(func(snap kv.Reader) error {
		ask.Digest = x.r.rows.Digests(snap).Digest(ask.Range)
		return nil
	})
}

// narrow queues the subranges that differ.
func (x *session) narrow(at rowkey.Range, a rangeAnswer) error {
	all := at.SplitAt(a.Starts)
	if len(a.Digests) != len(all) {
		return fmt.Errorf("%d digests of %d parts: %w", len(a.Digests), len(all), replica.ErrMalformedRow)
	}
	return x.r.store.View(func(snap kv.Reader) error {
		for i, part := range slices.Backward(all) {
			if bytes.Compare(part.Lo, part.Hi) >= 0 {
				return fmt.Errorf("part [%x, %x): %w", part.Lo, part.Hi, replica.ErrMalformedRow)
			}
			if mine := x.r.rows.Digests(snap).Digest(part); mine != a.Digests[i] {
				x.stack = append(x.stack, rangeAsk{part, mine})
			}
		}
		return nil
	})
}

// match compares the peer's rows of a key range with this node's, page by page.
func (x *session) match(ctx context.Context, at rowkey.Range, theirs []merkle.Leaf) error {
	for {
		var mine []merkle.Leaf
		var next []byte
		err := x.r.store.View(func(snap kv.Reader) error {
			mine, next = x.r.rows.Digests(snap).List(at, listPageMax)
			return nil
		})
		if err != nil {
			return err
		}
		n := len(theirs)
		if next != nil {
			n, _ = slices.BinarySearchFunc(theirs, next, func(l merkle.Leaf, k []byte) int {
				return bytes.Compare(l.Key, k)
			})
		}
		x.differ(mine, theirs[:n])
		if len(x.toPull)+len(x.toOffer) >= flushRows {
			if err := x.flush(ctx); err != nil {
				return err
			}
		}
		if next == nil {
			return nil
		}
		theirs, at.Lo = theirs[n:], next
	}
}

// differ queues the rows that differ between two ordered lists.
func (x *session) differ(mine, theirs []merkle.Leaf) {
	for len(mine) > 0 || len(theirs) > 0 {
		order := -1
		switch {
		case len(mine) == 0:
			order = 1
		case len(theirs) > 0:
			order = bytes.Compare(mine[0].Key, theirs[0].Key)
		}
		switch {
		case order < 0:
			x.toOffer = append(x.toOffer, mine[0].Key)
		case order == 0 && mine[0].Sum == theirs[0].Sum:
		default:
			x.toPull = append(x.toPull, theirs[0])
		}
		if order <= 0 {
			mine = mine[1:]
		}
		if order >= 0 {
			theirs = theirs[1:]
		}
	}
}
