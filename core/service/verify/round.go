package verify

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"time"

	"granary/core/layout"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/object"
)

// inspectTimeout bounds the time in which a replica reads its copies of a round.
const inspectTimeout = time.Minute

// pending is a listed object that is not counted yet.
type pending struct {
	object.Inspection
	blocks  int        // estimated from its size until a replica has told
	bytes   int64      // read so far
	least   Redundancy // of what was read so far
	changed bool       // since it was listed
	done    bool
}

// round reads the rows of the next objects, and up to blocksMax of their blocks.
func (w *walk) round(ctx context.Context) error {
	view, err := w.Cluster.View(object.PrefixOf(w.At.ID))
	if err != nil {
		return err
	}
	batch := w.nextBatch()
	asked := map[rt.NodeID]*inspectRequest{}
	for _, node := range view.Targets() {
		asked[node] = &inspectRequest{Bucket: w.At.ID}
		for _, o := range batch {
			asked[node].Objects = append(asked[node].Objects, o.Inspection)
		}
	}
	answers := w.ask(ctx, asked)
	var hashes []block.Hash
	var owners []*pending
	for _, o := range batch {
		for _, h := range w.judgeRows(ctx, o, answers.next(view.Targets())) {
			hashes, owners = append(hashes, h), append(owners, o)
		}
	}
	return w.readBlocks(ctx, hashes, owners)
}

// nextBatch chooses the objects of a round, and how many blocks of each are read.
func (w *walk) nextBatch() (batch []*pending) {
	left := blocksMax
	for _, o := range w.page {
		if !o.done && left > 0 {
			o.Max = min(left, o.blocks-o.From)
			batch, left = append(batch, o), left-o.Max
		}
	}
	return batch
}

// judgeRows counts the copies of an object's rows, and returns the blocks that they name.
func (w *walk) judgeRows(ctx context.Context, o *pending, copies []inspected) []block.Hash {
	content, found := majority(copies)
	newer := slices.ContainsFunc(copies, func(c inspected) bool { return c.State == replaced })
	if (newer || !found) && w.gone(ctx, o) {
		o.changed, o.done = true, true
		return nil
	}
	w.judge(o, copies)
	hashes := content.Hashes[:min(len(content.Hashes), o.Max)]
	o.From, o.blocks = o.From+len(hashes), content.Blocks
	o.done = o.From >= o.blocks || len(hashes) < o.Max
	o.bytes += content.Bytes
	w.Report.Bytes += content.Bytes
	return hashes
}

// majority returns the content that most whole rows have, and marks those that differ as damaged.
func majority(copies []inspected) (content object.Inspected, found bool) {
	most := 0
	for _, c := range copies {
		n := 0
		for _, other := range copies {
			if other.State == whole && reflect.DeepEqual(c.Content, other.Content) {
				n++
			}
		}
		if n > most {
			most, content = n, c.Content
		}
	}
	for i, c := range copies {
		if c.State == whole && !reflect.DeepEqual(c.Content, content) {
			copies[i].State = damaged
		}
	}
	return content, most > 0
}

// gone reports whether a quorum read finds an object replaced or deleted. One replica cannot tell: it may
// hold a write that failed.
func (w *walk) gone(ctx context.Context, o *pending) bool {
	now, err := w.Objects.Head(ctx, w.At.ID, o.Key, o.Version)
	return err == nil && now.Version != o.ID || errors.Is(err, object.ErrNoSuchVersion) ||
		errors.As(err, new(*object.DeleteMarker))
}

// readBlocks has all replicas read blocks, and counts the copies for the object of each.
func (w *walk) readBlocks(ctx context.Context, hashes []block.Hash, owners []*pending) error {
	asked, replicas := map[rt.NodeID]*inspectRequest{}, make([][]rt.NodeID, len(hashes))
	for i, h := range hashes {
		view, err := w.Cluster.View(layout.PrefixOf(h[:]))
		if err != nil {
			return err
		}
		replicas[i] = view.Targets()
		for _, node := range replicas[i] {
			if asked[node] == nil {
				asked[node] = &inspectRequest{}
			}
			asked[node].Blocks = append(asked[node].Blocks, h)
		}
	}
	answers := w.ask(ctx, asked)
	for i, o := range owners {
		w.judge(o, answers.next(replicas[i]))
	}
	return ctx.Err()
}

// judge counts the copies of one row or block of an object, and the faults of their nodes.
func (w *walk) judge(o *pending, copies []inspected) {
	n, sites := 0, map[layout.ZoneName]bool{}
	for _, c := range copies {
		if c.State == whole {
			n, sites[w.Cluster.Zone(c.node)] = n+1, true
		}
	}
	o.least = Redundancy{min(o.least.Copies, n), min(o.least.Sites, len(sites))}
	for _, c := range copies {
		if c.State == whole || c.State != damaged && n >= w.Report.Wanted { // a migration has more replicas
			continue
		}
		switch faults := w.Report.faultsOf(w.Cluster.Describe(c.node)); c.State {
		case damaged:
			faults.Damaged++
		case missing, replaced:
			faults.Missing++
		default:
			faults.Unanswered++
		}
	}
}

// answers has the copies that each node has told of, in the order of its request.
type answers map[rt.NodeID][]inspected

// next removes and returns the first copy of each of the nodes.
func (a answers) next(nodes []rt.NodeID) []inspected {
	copies := make([]inspected, len(nodes))
	for i, node := range nodes {
		if told := a[node]; len(told) > 0 {
			copies[i], a[node] = told[0], told[1:]
		}
		copies[i].node = node
	}
	return copies
}

// ask sends each node its request, all at once. The copies of a node that fails are unanswered.
func (w *walk) ask(ctx context.Context, asked map[rt.NodeID]*inspectRequest) answers {
	ctx, cancel := w.Env.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	nodes := slices.SortedFunc(maps.Keys(asked), rt.NodeID.Compare)
	nodes = slices.DeleteFunc(nodes, func(node rt.NodeID) bool { return !w.Cluster.Reaches(node) })
	all, lock := answers{}, w.Env.NewLock()
	err := rt.Each(ctx, w.Env, "verify", len(nodes), len(nodes), func(ctx context.Context, i int) error {
		resp, err := methodInspect.Call(ctx, w.Endpoint, nodes[i], asked[nodes[i]])
		if err == nil {
			lock.Lock()
			defer lock.Unlock()
			all[nodes[i]] = resp.Copies
		}
		return err
	})
	if err != nil {
		w.Env.Warn("a node did not read its copies for a verification", "err", err)
	}
	return all
}
