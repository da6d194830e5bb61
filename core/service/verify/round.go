package verify

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/object"
	"granary/core/store/object/inspect"
	"granary/core/store/object/model"
)

// inspectTimeout is the time a replica has to read its copies of one batch of objects or blocks.
const inspectTimeout = time.Minute

// pendingObject is a listed object that has not been added to the report yet.
type pendingObject struct {
	inspect.Request
	blocks     int        // estimated from the size until a replica reports the count
	bytes      int64      // bytes verified so far
	redundancy Redundancy // minimum over the rows and blocks verified so far
	changed    bool       // overwritten or deleted since it was listed
	outdated   bool       // a null version that may have displaced a later write
	done       bool
	// firstLoss describes the first row or block of which no copy was found, if there is one.
	firstLoss *UnreadableObject
}

// verifyNextBatch verifies the rows of the next objects, and up to roundBlocksMax of their blocks.
func (vf *verification) verifyNextBatch(ctx context.Context) error {
	view, err := vf.Cluster.View(model.HashPrefixOf(vf.At.ID))
	if err != nil {
		return err
	}

	batch := vf.nextBatch()
	requests := map[rt.NodeID]*inspectRequest{}
	for _, node := range view.Targets() {
		requests[node] = &inspectRequest{Bucket: vf.At.ID}
		for _, o := range batch {
			requests[node].Objects = append(requests[node].Objects, o.Request)
		}
	}

	results := vf.inspectReplicas(ctx, requests)
	var hashes []block.Hash
	var owners []*pendingObject
	for _, o := range batch {
		for _, h := range vf.tallyRows(ctx, o, results.popNextPerNode(view.Targets())) {
			hashes, owners = append(hashes, h), append(owners, o)
		}
	}
	return vf.verifyBlocks(ctx, hashes, owners)
}

// nextBatch selects the objects to verify next, and how many blocks of each, up to roundBlocksMax in total.
func (vf *verification) nextBatch() (batch []*pendingObject) {
	left := vf.Env.BatchLimit("verify: blocks per batch", roundBlocksMax)
	for _, o := range vf.page {
		if !o.done && left > 0 {
			o.Max = min(left, o.blocks-o.From)
			batch, left = append(batch, o), left-o.Max
		}
	}
	return batch
}

// tallyRows counts the intact copies of an object's rows, and returns the hashes of the blocks to verify
// next.
func (vf *verification) tallyRows(ctx context.Context, o *pendingObject, copies []copyResult) []block.Hash {
	content, found := majorityContent(copies)
	newer := slices.ContainsFunc(copies, func(c copyResult) bool { return c.State == copyReplaced })
	if (newer || !found) && vf.wasReplaced(ctx, o) {
		o.changed, o.done = true, true
		return nil
	}
	vf.tallyCopies(o, copies)
	vf.noteLoss(o, nil, copies)

	// A replica that lags may lack the row of the later version, so all must agree.
	o.outdated = found && !slices.ContainsFunc(copies, func(c copyResult) bool {
		return c.State == copyIntact && !c.Outdated
	})

	hashes := content.Hashes[:min(len(content.Hashes), o.Max)]
	o.From, o.blocks = o.From+len(hashes), content.Blocks
	o.done = o.From >= o.blocks || len(hashes) < o.Max
	o.bytes += content.Bytes
	vf.Report.Bytes += content.Bytes
	return hashes
}

// majorityContent returns the content reported by the most intact rows, and marks the rows that differ as
// corrupt.
func majorityContent(copies []copyResult) (content inspect.Result, found bool) {
	most := 0
	for _, c := range copies {
		n := 0
		for _, other := range copies {
			if other.State == copyIntact && reflect.DeepEqual(c.Content, other.Content) {
				n++
			}
		}
		if n > most {
			most, content = n, c.Content
		}
	}

	for i, c := range copies {
		if c.State == copyIntact && !reflect.DeepEqual(c.Content, content) {
			copies[i].State = copyCorrupt
		}
	}
	return content, most > 0
}

// wasReplaced reports whether a quorum read finds the object overwritten or deleted. A single replica cannot
// decide this, because it may hold a failed write.
func (vf *verification) wasReplaced(ctx context.Context, o *pendingObject) bool {
	now, err := vf.Objects.Head(ctx, vf.At.ID, o.Key, o.Version)
	return (err == nil && now.Version != o.ID) || errors.Is(err, object.ErrNoSuchVersion) ||
		errors.As(err, new(*object.DeleteMarkerError))
}

// verifyBlocks has every replica verify the given blocks, and counts the copies toward each block's object in
// owners.
func (vf *verification) verifyBlocks(ctx context.Context, hashes []block.Hash, owners []*pendingObject) error {
	requests, replicas := map[rt.NodeID]*inspectRequest{}, make([][]rt.NodeID, len(hashes))
	for i, h := range hashes {
		view, err := vf.Cluster.View(layout.PrefixOf(h[:]))
		if err != nil {
			return err
		}
		replicas[i] = view.Targets()
		for _, node := range replicas[i] {
			if requests[node] == nil {
				requests[node] = &inspectRequest{}
			}
			requests[node].Blocks = append(requests[node].Blocks, h)
		}
	}

	results := vf.inspectReplicas(ctx, requests)
	for i, o := range owners {
		copies := vf.withFormerReplica(ctx, hashes[i], results.popNextPerNode(replicas[i]))
		vf.tallyCopies(o, copies)
		vf.noteLoss(o, &hashes[i], copies)
		vf.sampleDecoding(ctx, o, hashes[i], copies)
	}
	return ctx.Err()
}

// withFormerReplica adds one intact copy to the results for a block that its replicas lack, but that clients can read.
// Such a block is still with a former replica, because the current ones have had no room for it.
func (vf *verification) withFormerReplica(ctx context.Context, h block.Hash, copies []copyResult) []copyResult {
	distinct, needed := countDistinct(copies)
	isMissing := func(c copyResult) bool { return c.State == copyMissing }
	if distinct >= max(1, needed) || !slices.ContainsFunc(copies, isMissing) {
		return copies
	}
	buf, err := vf.Blocks.Get(rpc.WithPriority(ctx, rpc.Background), h, block.SizeMax)
	if err != nil {
		return copies
	}
	buf.Release()
	return append(copies, copyResult{State: copyIntact})
}

// tallyCopies updates an object's redundancy with the copies of one of its rows or blocks, and records the
// faults of their nodes.
func (vf *verification) tallyCopies(o *pendingObject, copies []copyResult) {
	n, zones := 0, map[layout.ZoneName]bool{}
	for _, c := range copies {
		if c.State == copyIntact {
			zones[vf.Cluster.Zone(c.node)] = true
		}
		if c.State == copyIntact && !c.node.IsZero() { // the copy of a former replica excuses no current one
			n++
		}
	}

	distinct, needed := countDistinct(copies)
	o.redundancy = o.redundancy.limitedBy(Redundancy{Copies: distinct, Zones: len(zones), Needed: needed})
	for _, c := range copies {
		// during a migration, the extra replicas need not have a copy
		if c.State == copyIntact || (c.State != copyCorrupt && !c.ReadFailed && n >= vf.Report.Replicas) {
			continue
		}
		switch faults := vf.Report.faultsEntryFor(vf.Cluster.Describe(c.node)); c.State {
		case copyCorrupt:
			faults.Damaged++
		case copyMissing, copyReplaced:
			faults.Missing++
		default:
			if c.ReadFailed {
				faults.ReadErrors++
			} else {
				faults.Unanswered++
			}
		}
	}
}

// replicaResults holds each node's inspection results, in the order of its request.
type replicaResults map[rt.NodeID][]copyResult

// popNextPerNode removes and returns the next result of each of the given nodes.
func (r replicaResults) popNextPerNode(nodes []rt.NodeID) []copyResult {
	copies := make([]copyResult, len(nodes))
	for i, node := range nodes {
		if queued := r[node]; len(queued) > 0 {
			copies[i], r[node] = queued[0], queued[1:]
		}
		copies[i].node = node
	}
	return copies
}

// inspectReplicas sends each node its request concurrently. The copies of a node that fails count as
// unanswered.
func (vf *verification) inspectReplicas(ctx context.Context, requests map[rt.NodeID]*inspectRequest) replicaResults {
	all := replicaResults{}
	err := inspectNodes(ctx, vf, methodInspect, requests,
		func(node rt.NodeID, resp *inspectResponse) { all[node] = resp.Copies })
	if err != nil {
		vf.Env.Warn("a node failed to read its copies for a verification", "err", err)
	}
	return all
}

// inspectNodes sends each reachable node its request concurrently, and passes the responses to collect one at a time.
func inspectNodes[Req, Resp any](ctx context.Context, vf *verification, method rpc.Method[Req, Resp],
	requests map[rt.NodeID]*Req, collect func(rt.NodeID, *Resp)) error {
	nodes := slices.SortedFunc(maps.Keys(requests), rt.NodeID.Compare)
	nodes = slices.DeleteFunc(nodes, func(node rt.NodeID) bool { return !vf.Cluster.Reaches(node) })
	ctx, cancel := vf.Env.WithTimeout(rpc.WithPriority(ctx, rpc.Background), inspectTimeout)
	defer cancel()
	lock := vf.Env.NewLock()
	return rt.Each(ctx, vf.Env, "verify", len(nodes), len(nodes), func(ctx context.Context, i int) error {
		resp, err := method.Call(ctx, vf.Endpoint, nodes[i], requests[nodes[i]])
		if err == nil {
			lock.Lock()
			defer lock.Unlock()
			collect(nodes[i], resp)
		}
		return err
	})
}
