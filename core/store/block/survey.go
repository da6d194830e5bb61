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
)

// presenceQueryMax is the maximum number of blocks in one presenceQuery.
const presenceQueryMax = 512

// presenceQuery asks a node which of the listed blocks it holds.
type presenceQuery struct {
	Hashes [][]byte `cbor:"1,keyasint"`
}

// presenceResponse is the response to a presenceQuery. Blocks are identified by their index in the query.
type presenceResponse struct {
	// Have has one byte per requested hash: 1 if the block is present, 0 otherwise.
	Have []byte `cbor:"1,keyasint"`
	// Sending lists the blocks that are in transit from the responding node to the caller.
	Sending []int `cbor:"2,keyasint,omitempty"`
	// Coordinators lists nodes that are not replicas and may still be sending a block.
	Coordinators []blockCoordinator `cbor:"3,keyasint,omitempty"`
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
		for i, h := range hashes {
			if r.Get(presenceKey(h)) != nil {
				resp.Have[i] = 1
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
	copies     int  // number of other replicas that hold the block
	unanswered bool // some replica did not respond, and counts as having no copy
	inTransit  bool // some node is sending the block to this node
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
	answers, err := s.queryPresence(ctx, page, replicas, results)
	var coordinators []replicaBatch
	for i, a := range answers {
		indexes := replicas[i].indexes
		for n, at := range indexes {
			if n >= len(a.Have) {
				results[at].unanswered = true
			} else if a.Have[n] == 1 {
				results[at].copies++
			}
		}
		for _, c := range a.Coordinators {
			if c.Index >= 0 && c.Index < len(indexes) {
				coordinators = addToBatch(coordinators, c.Node, indexes[c.Index])
			}
		}
	}
	if err == nil && len(coordinators) > 0 {
		_, err = s.queryPresence(ctx, page, coordinators, results)
	}
	return results, errors.Join(err, ctx.Err())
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

// queryPresence sends each node a presenceQuery for its batch of page, and marks the blocks in transit in
// results. The response of a node that fails is empty.
func (s *Store) queryPresence(ctx context.Context, page []Hash, batches []replicaBatch,
	results []surveyResult) ([]presenceResponse, error) {
	answers := make([]presenceResponse, len(batches))
	ask := func(ctx context.Context, i int) error {
		req := &presenceQuery{}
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
	err := rt.Each(ctx, s.env, "resync survey", len(batches), len(batches), ask)
	for i, a := range answers {
		for _, n := range a.Sending {
			if n >= 0 && n < len(batches[i].indexes) {
				results[batches[i].indexes[n]].inTransit = true
			}
		}
	}
	return answers, err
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
