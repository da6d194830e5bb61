package block

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// presenceQueryMax is the maximum number of blocks in one presenceQuery.
const presenceQueryMax = 512

// presenceQuery asks a node which of the listed blocks it holds.
type presenceQuery struct {
	Hashes [][]byte `cbor:"1,keyasint"`
	// Digests asks for presenceResponse.Digests.
	Digests bool `cbor:"2,keyasint,omitempty"`
}

// presenceResponse is the response to a presenceQuery. Blocks are identified by their index in the query.
type presenceResponse struct {
	// Have has one byte per requested hash: 0 if the block is absent, 1 for a copy, and k for a fragment.
	Have []byte `cbor:"1,keyasint"`
	// Sending lists the blocks that are in transit from the responding node to the caller.
	Sending []int `cbor:"2,keyasint,omitempty"`
	// Coordinators lists nodes that are not replicas and may still be sending a block.
	Coordinators []blockCoordinator `cbor:"3,keyasint,omitempty"`
	// Positions has the position of each fragment, with the same index as Have. It is empty if there is none.
	Positions []byte `cbor:"4,keyasint,omitempty"`
	// Digests has the result of codedRefsDigest for each requested hash.
	Digests [][]byte `cbor:"5,keyasint,omitempty"`
	// Layout is the responding node's write fence.
	Layout uint64 `cbor:"6,keyasint,omitempty"`
}

func (r *presenceResponse) setHolding(i int, held Holding) {
	if r.Have[i] = byte(max(1, held.Data)); held.IsCopy() {
		return
	}
	if r.Positions == nil {
		r.Positions = make([]byte, len(r.Have))
	}
	r.Positions[i] = byte(held.Position)
}

// holding returns what the responding node holds of block i. ok is false if it holds nothing or did not respond.
func (r *presenceResponse) holding(i int) (held Holding, ok bool) {
	switch {
	case i >= len(r.Have) || r.Have[i] == 0:
		return held, false
	case r.Have[i] == 1:
		return held, true
	case i >= len(r.Positions):
		return held, false
	}
	return Holding{Data: int(r.Have[i]), Position: int(r.Positions[i])}, true
}

func (r *presenceResponse) digest(i int) []byte {
	if i >= len(r.Digests) {
		return nil
	}
	return r.Digests[i]
}

// blockCoordinator names the node from which a replica recently received a block.
type blockCoordinator struct {
	Index int       `cbor:"1,keyasint"`
	Node  rt.NodeID `cbor:"2,keyasint"`
}

// methodPresenceQuery is sent between the replicas of blocks to count their copies, so that resync can repair the
// least replicated blocks first.
var methodPresenceQuery = rpc.NewMethod[presenceQuery, presenceResponse]("block.have", rpc.Meta)

const presenceQueryTimeout = 10 * time.Second

func (s *Store) handlePresenceQuery(_ context.Context, from rt.NodeID, req *presenceQuery) (*presenceResponse,
	error) {
	hashes, err := parseHashes(req.Hashes, presenceQueryMax)
	if err != nil {
		return nil, err
	}
	resp := &presenceResponse{Have: make([]byte, len(hashes))}
	for i, h := range hashes {
		if s.transit.isSending(blockCopy{h, from}) {
			resp.Sending = append(resp.Sending, i)
		} else if node, ok := s.transit.coordinatorOf(h); ok {
			resp.Coordinators = append(resp.Coordinators, blockCoordinator{i, node})
		}
	}
	return resp, s.kv.View(func(r kv.Reader) error {
		guard, _ := migration.ReadGuard(r)
		resp.Layout = guard.Newest
		for i, h := range hashes {
			if p, ok := readPresence(r, h); ok {
				resp.setHolding(i, p.Holding)
			}
			if req.Digests {
				digest, _ := s.rows.codedRefsDigest(replica.NewReader(r, h[:])) // unreadable rows prevent the trim
				resp.Digests = append(resp.Digests, digest)
			}
		}
		return nil
	})
}

// parseHashes validates and converts the raw hashes of a request.
func parseHashes(raw [][]byte, maxHashes int) ([]Hash, error) {
	if len(raw) > maxHashes {
		return nil, fmt.Errorf("%d hashes, at most %d: %w", len(raw), maxHashes, rpc.ErrMalformed)
	}
	hashes := make([]Hash, len(raw))
	for i, b := range raw {
		if len(b) != len(Hash{}) {
			return nil, fmt.Errorf("hash of %d bytes: %w", len(b), rpc.ErrMalformed)
		}
		hashes[i] = Hash(b)
	}
	return hashes, nil
}

// surveyResult is the state of one block on the other nodes.
type surveyResult struct {
	holdings   []Holding // what the other nodes hold
	unanswered bool      // some node did not respond, and counts as having nothing
	inTransit  bool      // some node is sending the block to this node
	unused     bool      // the block cannot be restored, and no object needs it
	// allMembers is set if every member was asked, and not only the replicas. A member that had not raised its
	// fence to layout then counts as unanswered, because it may still accept writes under an older one.
	allMembers bool
	layout     uint64
}

// rank returns how many files must be lost before the block cannot be repaired, or 0 if it cannot be repaired now.
func (r surveyResult) rank(need repairNeed) int {
	holdings := r.holdings
	if need.present {
		holdings = append(slices.Clip(holdings), need.held)
	}
	if n := redundancy(holdings); n > 0 || !slices.Contains(holdings, need.want) {
		return n
	}
	return 1 // the former holder of this node's position has the fragment
}

// addAnswer adds the response of one node to the results of its batch.
func addAnswer(results []surveyResult, b replicaBatch, a presenceResponse) {
	for n, at := range b.indexes {
		if held, ok := a.holding(n); ok {
			results[at].holdings = append(results[at].holdings, held)
		}
		results[at].unanswered = results[at].unanswered || n >= len(a.Have) || a.Layout < results[at].layout
	}
	markInTransit(results, b, a)
}

func markInTransit(results []surveyResult, b replicaBatch, a presenceResponse) {
	for _, n := range a.Sending {
		if n >= 0 && n < len(b.indexes) {
			results[b.indexes[n]].inTransit = true
		}
	}
}

// surveyBlocks asks the replicas which of the blocks they hold, and which are in transit to this node. It also
// asks the coordinators that the replicas name.
func (s *Store) surveyBlocks(ctx context.Context, page []Hash) ([]surveyResult, error) {
	replicas, _, err := s.groupByReplica(page)
	if err != nil {
		return nil, err
	}
	results := make([]surveyResult, len(page))
	for i, h := range page {
		results[i].inTransit = s.transit.isSending(blockCopy{h, s.env.Self()})
	}
	replicas = slices.DeleteFunc(replicas, func(b replicaBatch) bool { return b.node == s.env.Self() })
	answers, err := s.queryPresence(ctx, page, replicas, false)
	var coordinators []replicaBatch
	for i, a := range answers {
		indexes := replicas[i].indexes
		addAnswer(results, replicas[i], a)
		for _, c := range a.Coordinators {
			if c.Index >= 0 && c.Index < len(indexes) {
				coordinators = addToBatch(coordinators, c.Node, indexes[c.Index])
			}
		}
	}
	if err == nil && len(coordinators) > 0 {
		answers, err = s.queryPresence(ctx, page, coordinators, false)
		for i, a := range answers {
			markInTransit(results, coordinators[i], a)
		}
	}
	if err == nil {
		err = s.surveyAllMembers(ctx, page, results)
	}
	if err == nil {
		s.findUnused(ctx, page, results)
	}
	return results, errors.Join(err, ctx.Err())
}

// surveyAllMembers repeats the survey with every member for the erasure-coded blocks that the replicas cannot
// restore. A former replica may hold a fragment that is needed, and drops it once this node reports that it is in
// sync.
func (s *Store) surveyAllMembers(ctx context.Context, page []Hash, results []surveyResult) error {
	var indexes []int
	var guard migration.Guard
	err := s.kv.View(func(r kv.Reader) error {
		guard, _ = migration.ReadGuard(r)
		for i, h := range page {
			if results[i].inTransit || redundancy(results[i].holdings) > 0 {
				continue
			}
			need, err := s.assessRepair(replica.NewReader(r, h[:]), h)
			if err != nil {
				return err
			}
			if need.needed && results[i].rank(need) == 0 && (need.coded || need.present || results[i].holdings != nil) {
				indexes, results[i] = append(indexes, i), surveyResult{allMembers: true, layout: guard.Newest}
			}
		}
		return nil
	})
	if err != nil || len(indexes) == 0 {
		return err
	}
	s.env.Sometimes("a survey asked all members for fragments", true)
	var members []replicaBatch
	for _, id := range s.topology.DataHolders() {
		if id != s.env.Self() {
			members = append(members, replicaBatch{node: id, indexes: indexes})
		}
	}
	answers, err := s.queryPresence(ctx, page, members, false)
	var silent []string
	for i, a := range answers {
		if addAnswer(results, members[i], a); a.Have == nil {
			silent = append(silent, s.topology.Describe(members[i].node))
		}
	}
	s.resync.silent.Store(&silent)
	return err
}

// addToBatch adds a block index to the batch of a node, unless the batch already contains it.
func addToBatch(batches []replicaBatch, node rt.NodeID, index int) []replicaBatch {
	i := slices.IndexFunc(batches, func(b replicaBatch) bool { return b.node == node })
	if i < 0 {
		return append(batches, replicaBatch{node: node, indexes: []int{index}})
	}
	if !slices.Contains(batches[i].indexes, index) {
		batches[i].indexes = append(batches[i].indexes, index)
	}
	return batches
}

// queryPresence sends each node a presenceQuery for its batch of page. The response of a node that fails is empty.
func (s *Store) queryPresence(ctx context.Context, page []Hash, batches []replicaBatch,
	digests bool) ([]presenceResponse, error) {
	answers := make([]presenceResponse, len(batches))
	ask := func(ctx context.Context, i int) error {
		req := &presenceQuery{Digests: digests}
		for _, at := range batches[i].indexes {
			req.Hashes = append(req.Hashes, page[at][:])
		}
		ctx, cancel := s.env.WithTimeout(ctx, presenceQueryTimeout)
		defer cancel()
		if resp, err := methodPresenceQuery.Call(ctx, s.endpoint, batches[i].node, req); err == nil {
			answers[i] = *resp
		}
		return nil
	}
	return answers, rt.Each(ctx, s.env, "resync survey", len(batches), len(batches), ask)
}

// replicaBatch is the subset of a batch of blocks for which one node is a replica.
type replicaBatch struct {
	node    rt.NodeID
	indexes []int // positions of the blocks in the batch
	// plan is the oldest layout plan among these blocks, so a replica refuses it if it would refuse the plan
	// of any one block.
	plan migration.Plan
}

// groupByReplica groups blocks by replica, sorted by node ID. views holds each block's layout view.
func (s *Store) groupByReplica(page []Hash) (all []replicaBatch, views []migration.View, err error) {
	at := map[rt.NodeID]int{}
	for i, h := range page {
		view, err := s.topology.View(layout.PrefixOf(h[:]))
		if err != nil {
			return nil, nil, err
		}
		views = append(views, view)
		for _, n := range view.Targets() {
			k, known := at[n]
			if !known {
				k = len(all)
				at[n], all = k, append(all, replicaBatch{node: n, plan: view.Plan()})
			}
			all[k].indexes = append(all[k].indexes, i)
			all[k].plan = all[k].plan.Min(view.Plan())
		}
	}
	slices.SortFunc(all, func(a, b replicaBatch) int { return a.node.Compare(b.node) })
	return all, views, nil
}
