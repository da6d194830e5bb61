package object

import (
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// ReferencesJob is the name of the job that looks up the owners of references to blocks.
const ReferencesJob = "references"

// lookUpMax bounds the owners of one message, which one transaction looks up.
const lookUpMax = 256

// lookUps finds references to blocks whose owners are gone: those of uploads that stopped in the middle, and
// those that nobody deleted when their owner went.
type lookUps struct {
	s      *Store
	job    *job.Job
	passes int
}

func newLookUps(s *Store, jobs *job.Registry) *lookUps {
	return &lookUps{s: s, job: jobs.New(ReferencesJob, "references looked up")}
}

// heldOwner is an owner with references on this node, of one page.
type heldOwner struct {
	lookedUp
	hashes []block.Hash
}

// pass looks up the references of this node, if it is this replica's turn: in as many passes as a block has
// replicas, each node looks up all.
func (l *lookUps) pass(ctx context.Context) (failed error) {
	l.passes++
	l.job.Begin(0)
	for from, more := []byte(nil), true; more; {
		page, next, err := l.s.blocks.References(from, lookUpMax)
		if err != nil {
			return err
		}
		buckets, owners := l.group(page)
		for _, b := range buckets {
			if err := l.lookUp(ctx, b, owners[b]); err != nil && failed == nil {
				failed = err
			}
		}
		l.job.Add(int64(len(page)))
		if err := l.job.Wait(ctx); err != nil {
			return err
		}
		from, more = next, next != nil
	}
	return failed
}

// group groups the references of a page by buckets and owners. Those of requests that may still be running
// are left out.
func (l *lookUps) group(page []block.Reference) (buckets []bucket.BucketID,
	all map[bucket.BucketID][]*heldOwner) {
	all = map[bucket.BucketID][]*heldOwner{}
	known := map[block.Owner]*heldOwner{}
	old := l.s.clock.Wall().Add(-l.s.gc.WriteMax)
	for _, r := range page {
		place, of, ok := l.s.blocks.Duty(r.Hash)
		if !ok || r.Made > old || (place+l.passes)%of != 0 {
			continue
		}
		o := known[r.Owner]
		if o == nil {
			b := bucket.BucketID(r.Bucket)
			if all[b] == nil {
				buckets = append(buckets, b)
			}
			o = &heldOwner{lookedUp: lookedUp{Key: []byte(r.Key), Owner: r.Owner}}
			known[r.Owner], all[b] = o, append(all[b], o)
		}
		o.Made = max(o.Made, r.Made)
		o.hashes = append(o.hashes, r.Hash)
	}
	return buckets, all
}

// lookUp asks the replicas of a bucket about owners, and deletes the references of those that are gone.
func (l *lookUps) lookUp(ctx context.Context, b bucket.BucketID, all []*heldOwner) error {
	view, err := l.s.topology.View(layout.PrefixOf(pkOf(b)))
	if err != nil || len(view.Live) != 1 { // the layout is changing: later
		return err
	}
	set := view.Live[0]
	req := &lookUpRequest{Bucket: b, Version: set.Version}
	for _, o := range all {
		req.Owners = append(req.Owners, o.lookedUp)
	}
	gone := slices.Repeat([]bool{true}, len(all))
	lock := l.s.env.NewLock()
	err = rt.Each(ctx, l.s.env, "look up owners", len(set.Nodes), len(set.Nodes),
		func(ctx context.Context, i int) error {
			ctx, cancel := l.s.env.WithTimeout(ctx, replica.ReadTimeout)
			defer cancel()
			resp, err := methodLookUp.Call(ctx, l.s.endpoint, set.Nodes[i], req)
			if err != nil {
				return fmt.Errorf("every replica must agree before blocks go: %s: %w",
					l.s.topology.Describe(set.Nodes[i]), err)
			}
			lock.Lock()
			defer lock.Unlock()
			for j := range gone {
				gone[j] = gone[j] && j < len(resp.Gone) && resp.Gone[j]
			}
			return nil
		})
	for i, o := range all {
		if err != nil || !gone[i] {
			continue
		}
		l.s.env.Sometimes("a look-up found references without an owner", true)
		l.s.env.Count("object_orphans_released_total", float64(len(o.hashes)))
		err = l.s.blocks.Release(ctx, o.Owner, o.hashes)
	}
	return err
}

// lookedUp is an owner of blocks, with the newest reference that it is asked for.
type lookedUp struct {
	Key   []byte      `cbor:"1,keyasint"`
	Owner block.Owner `cbor:"2,keyasint"`
	Made  hlc.Stamp   `cbor:"3,keyasint"`
}

type lookUpRequest struct {
	Bucket  bucket.BucketID `cbor:"1,keyasint"`
	Owners  []lookedUp      `cbor:"2,keyasint"`
	Version uint64          `cbor:"3,keyasint"` // of the layout
}

type lookUpResponse struct {
	Gone []bool `cbor:"1,keyasint"` // for each owner
}

// methodLookUp goes from a node that holds blocks to a replica of their bucket: it tells which owners of
// blocks are gone for good.
var methodLookUp = rpc.NewMethod[lookUpRequest, lookUpResponse]("object.look_up", rpc.Meta)

func (s *Store) handleLookUp(ctx context.Context, _ rt.NodeID, req *lookUpRequest) (*lookUpResponse, error) {
	if len(req.Owners) > lookUpMax {
		return nil, fmt.Errorf("%d owners looked up at once, at most %d: %w", len(req.Owners), lookUpMax,
			replica.ErrMalformedRow)
	}
	resp := &lookUpResponse{Gone: make([]bool, len(req.Owners))}
	err := s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) (err error) {
		tx := rows(pkOf(req.Bucket))
		if err = migration.AdmitStable(s.env, tx.Records(), req.Version); err != nil {
			return err // what names them may be missing here
		}
		for i, o := range req.Owners {
			if resp.Gone[i], err = s.rows.gone(tx, o); err != nil {
				return err
			}
		}
		return nil
	})
	return resp, err
}

// gone reports whether nothing names an owner here, and nothing ever will: an upload that began before the
// purge mark cannot be committed any more. If that is too early to say, the owner is noted, so that a GC
// round follows.
func (r *Rows) gone(tx *replica.Tx, o lookedUp) (bool, error) {
	if r.listed(&tx.Reader, o.Key, o.Owner) {
		return false, nil
	}
	open, _, err := tx.Acceptor(replica.Object, o.Key)
	if err != nil || open.Accepted != nil { // it may name the owner
		return false, err
	}
	named, err := r.named(&tx.Reader, o.Key)
	if err != nil || named[o.Owner] { // its block list is missing here
		return false, err
	}
	if of, err := r.versionWith(&tx.Reader, o.Key, o.Owner); of != nil || err != nil {
		return false, err
	}
	gc, err := tx.GCState()
	if err != nil || o.Made <= gc.Purged && gc.Final() {
		return err == nil, err
	}
	return false, r.noteLoose(tx, o.Key, o.Owner, o.Made)
}

// around returns a function that returns a random time: d in the mean.
func (s *Store) around(d time.Duration) func() time.Duration {
	return func() time.Duration { return rt.Jitter(s.env.Rand("object/references"), d) }
}
