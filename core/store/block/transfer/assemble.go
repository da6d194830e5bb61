package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/erasure"
	"granary/core/rt"
	"granary/core/store/block/local"
)

// assembler restores one erasure-coded block from whatever the nodes hold: a copy, or k distinct fragments of one
// code. It is used by a single task, and must be closed.
type assembler struct {
	fetcher *Fetcher
	hash    local.Hash
	dst     *local.Buffer // receives the content
	// fetch reads the stored form from one node into a buffer. It runs concurrently with the other methods.
	fetch   func(ctx context.Context, call *fetchCall, buf *local.Buffer) ([]byte, error)
	timeout time.Duration // of each fetch
	// k is the number of fragments to fetch concurrently. With 1, the nodes are asked in turn and never hedged.
	k int
	// accept, if it is a fragment, ends the search as soon as it arrives. dst then holds its stored form.
	accept local.Holding
	// exhaustive continues the search after the block has been restored, in order to verify all fragments.
	exhaustive bool

	fragments []receivedFragment
	restored  bool // dst holds the verified content
	accepted  bool // dst holds the fragment accept
	mismatch  bool // some fragments decoded to other content
	causes    []quorum.ReplicaCause
	failures  []quorum.ReplicaFailure
}

// receivedFragment is a fragment whose checksum has been verified.
type receivedFragment struct {
	erasure.Fragment
	from rt.NodeID
	buf  *local.Buffer
}

func (a *assembler) close() {
	for _, f := range a.fragments {
		f.buf.Release()
	}
}

// withOtherMembers appends the remaining members to a block's replicas. A former replica keeps its file until
// all new replicas have theirs, which may be long after its layout version was retired.
func (f *Fetcher) withOtherMembers(replicas []rt.NodeID) []rt.NodeID {
	others := slices.DeleteFunc(f.Topology.DataHolders(), func(id rt.NodeID) bool {
		return slices.Contains(replicas, id) || (id != f.Env.Self() && !f.Endpoint.Connected(id))
	})
	return slices.Concat(replicas, others)
}

// run restores the block from the given nodes. If they fail, it once more asks those that have since come back online.
//
// Errors: *quorum.Error if all nodes together cannot restore the block; the context's error.
func (a *assembler) run(ctx context.Context, view migration.View, nodes []rt.NodeID) error {
	err := a.askInOrder(ctx, view, nodes)
	if err == nil || ctx.Err() != nil {
		return err
	}
	if again := a.fetcher.links.ReconnectedAmong(a.failures); len(again) > 0 {
		return a.askInOrder(ctx, view, again)
	}
	return err
}

// askInOrder asks the nodes until the block is restored. It adds a node whenever a fetch fails, stalls or brings a
// useless fragment.
func (a *assembler) askInOrder(ctx context.Context, view migration.View, nodes []rt.NodeID) error {
	read := a.fetcher.newHedgedRead(nodes)
	read.sequential = a.k == 1
	read.prepare = func(_ *fetchCall, isHedge bool) (bool, error) {
		a.fetcher.Env.Sometimes("a read of fragments was hedged", isHedge)
		return true, nil // each fetch acquires its own buffer
	}
	read.start(ctx, a.timeout, a.fetchFrom)
	defer read.close()

	for !a.accepted && (!a.restored || a.exhaustive) {
		switch reply, err := read.nextReply(ctx, a.fragmentsMissing()); {
		case errors.Is(err, quorum.ErrAllAnswered) && a.restored:
			// Only an exhaustive search continues after the block has been restored.
			return nil
		case errors.Is(err, quorum.ErrAllAnswered):
			return a.failure(len(view.Targets()))
		case err != nil:
			return err
		default:
			a.addReply(ctx, reply, slices.Contains(view.Targets(), reply.Node))
		}
	}
	return nil
}

// fetchFrom returns a buffer whose Data is the stored form that a node holds.
func (a *assembler) fetchFrom(ctx context.Context, call *fetchCall) (_ *local.Buffer, err error) {
	buf, err := a.fetcher.gathering.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	filled := false
	defer func() {
		if !filled {
			buf.Release()
		}
	}()
	if buf.Data, err = a.fetch(ctx, call, buf); err != nil {
		return nil, err
	}
	filled = true
	return buf, nil
}

// fragmentsMissing returns how many fetches should be active.
func (a *assembler) fragmentsMissing() int {
	have, _ := a.largestGroup()
	return max(1, a.k-have)
}

// largestGroup returns the number of distinct fragments of the code of which most have arrived, and its k.
func (a *assembler) largestGroup() (have, k int) {
	positions := map[int][]int{}
	for _, f := range a.fragments {
		if !slices.Contains(positions[f.Data], f.Position) {
			positions[f.Data] = append(positions[f.Data], f.Position)
		}
		if n := len(positions[f.Data]); n > have {
			have, k = n, f.Data
		}
	}
	return have, k
}

func (a *assembler) addReply(ctx context.Context, reply quorum.Reply[*local.Buffer], isReplica bool) {
	err := reply.Err
	if err == nil {
		err = a.addStored(ctx, reply.Node, reply.Value)
	}
	if errors.Is(err, local.ErrCorrupt) {
		a.fetcher.logCorruptReply(reply.Node, err)
	}
	if err != nil && reply.Node == a.fetcher.Env.Self() {
		a.fetcher.Local.ReportUnreadable(a.hash, err)
	}
	if err != nil && (isReplica || !errors.Is(err, local.ErrNotFound)) {
		a.causes = append(a.causes, quorum.ReplicaCause{Node: a.fetcher.Topology.Describe(reply.Node), Err: err})
		a.failures = append(a.failures, quorum.ReplicaFailure{Node: reply.Node, Err: err})
	}
	a.fetcher.Env.Sometimes("a fragment came from a former replica", err == nil && !isReplica)
}

// addStored verifies what a node has sent, and takes ownership of buf.
func (a *assembler) addStored(ctx context.Context, from rt.NodeID, buf *local.Buffer) error {
	if _, isFragment := erasure.Peek(buf.Data); !isFragment {
		defer buf.Release()
		content, err := a.fetcher.Local.Codec.DecodeStored(ctx, buf.Data, a.hash, buf.Scratch())
		if err == nil {
			a.dst.Data, a.restored = append(a.dst.Scratch(), content...), true
		}
		return err
	}

	f, err := local.ParseFragment(a.hash, buf.Data)
	if err != nil {
		buf.Release()
		return err
	}

	// A valid checksum does not prove that a fragment was cut correctly, so keep all of them. Only combinations that
	// include the new one remain to be tried.
	earlier := a.fragments
	a.fragments = append(a.fragments, receivedFragment{f, from, buf})
	if local.HoldingOf(buf.Data) == a.accept {
		a.dst.Data, a.accepted = append(a.dst.Scratch(), buf.Data...), true
	} else if !a.restored {
		a.restored = a.decodeWith([]erasure.Fragment{f}, earlier)
	}
	return nil
}

// decodeWith tries every way of completing chosen from the candidates, until one decodes to the block's hash.
func (a *assembler) decodeWith(chosen []erasure.Fragment, candidates []receivedFragment) bool {
	first := chosen[0]
	if len(chosen) == first.Data {
		content, err := erasure.Decode(a.dst.Scratch(), chosen)
		if err == nil {
			err = a.fetcher.Local.Codec.CheckHash(content, a.hash)
		}
		a.dst.Data, a.mismatch = content, a.mismatch || err != nil
		return err == nil
	}
	for i, c := range candidates {
		taken := slices.ContainsFunc(chosen, func(f erasure.Fragment) bool { return f.Position == c.Position })
		if c.Data == first.Data && !taken && a.decodeWith(append(chosen, c.Fragment), candidates[i+1:]) {
			return true
		}
	}
	return false
}

// failure returns the error for a block that could not be restored.
func (a *assembler) failure(replicas int) error {
	have, k := a.largestGroup()
	e := &quorum.Error{
		Op:      "read",
		Subject: fmt.Sprintf("block %v", a.hash),
		Need:    max(1, k),
		Got:     have,
		Of:      replicas,
		Causes:  a.causes,
	}
	switch {
	case a.mismatch:
		e.Got = min(have, k-1)
		e.Causes = append(e.Causes, quorum.ReplicaCause{
			Node: "this node",
			Err:  fmt.Errorf("%w: no %d of %d decode to the block: %w", ErrTooFewFragments, k, have, local.ErrCorrupt),
		})
	case have > 0:
		e.Causes = append(e.Causes, quorum.ReplicaCause{
			Node: "this node",
			Err:  fmt.Errorf("%w: found %d, and %d are needed", ErrTooFewFragments, have, k),
		})
	}
	return e
}

// findWrongFragments compares the received fragments with the restored content. It returns the nodes whose
// fragments differ although their checksums are valid.
func (a *assembler) findWrongFragments(ctx context.Context) (wrong []rt.NodeID, err error) {
	mem, err := a.fetcher.Local.Codec.AcquireFragmentBuffer(ctx)
	if err != nil {
		return nil, err
	}
	defer mem.Release()

	for _, f := range a.fragments {
		right, err := erasure.Encode(mem.Scratch(), a.hash, a.dst.Data, f.Data, max(f.Data, f.Position)+1)
		if err != nil {
			return nil, err
		}
		if !slices.Equal(right[f.Position], f.buf.Data) {
			a.fetcher.Env.Sometimes("a fragment with a valid checksum was wrong", true)
			a.fetcher.logCorruptReply(f.from, fmt.Errorf("block %v: %v does not match the block: %w", a.hash,
				local.HoldingOf(f.buf.Data), local.ErrCorrupt))
			wrong = append(wrong, f.from)
		}
	}
	return wrong, nil
}

// ErrTooFewFragments means that the reachable nodes together hold too few fragments to restore a block.
var ErrTooFewFragments = errors.New("too few erasure-coded fragments are available")
