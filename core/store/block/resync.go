package block

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// ResyncJob is the name of the job that fetches missing blocks.
const ResyncJob = "resync"

const (
	// resyncSpeed bounds the bytes per second that resync fetches, unless another speed is set.
	resyncSpeed = 64 << 20
	// resyncTasks is how many blocks are fetched at once, each from one replica.
	resyncTasks = 8
	// resyncBatch is how many blocks with the fewest copies are fetched before the queue is read again.
	// surveysBefore is how many pages of unranked blocks are surveyed first.
	resyncBatch   = 64
	surveysBefore = 4
)

// resyncBackoff is the delay before blocks that could not be fetched are retried. It is reset whenever a block
// is fetched.
var resyncBackoff = rt.Backoff{Min: 10 * time.Second, Max: 2 * time.Minute}

// resync fetches blocks that are referenced here and not present, those with the fewest copies first.
type resync struct {
	*backlog
	s       *Store
	wait    time.Duration // between the last retry and the next
	retryAt time.Duration // 0: no retry is planned
	fetched atomic.Int64  // since the last retry
}

func newResync(s *Store, jobs *job.Registry) *resync {
	j := jobs.New(ResyncJob, "blocks")
	j.SetSpeed(resyncSpeed)
	return &resync{backlog: newBacklog(s.env, j), s: s}
}

// step does some of what can be done now. If that is nothing, it returns the time to the next retry.
func (q *resync) step(ctx context.Context) (rest time.Duration, err error) {
	if busy, err := q.work(ctx); busy || err != nil {
		return 0, err
	}
	n := q.len()
	if n == 0 {
		q.wait, q.retryAt = 0, 0
		return job.Idle, nil
	}
	now := q.s.env.Now()
	if q.retryAt == 0 {
		q.wait = resyncBackoff.Next(q.wait)
		q.retryAt = now + q.wait
	}
	if now < q.retryAt {
		lost, err := q.s.Unavailable()
		noRoom, failed := q.s.countRank(rankNoRoom)
		return q.retryAt - now, cmp.Or(err, failed, unavailable(lost, noRoom, n-lost-noRoom))
	}
	if q.fetched.Swap(0) > 0 {
		q.wait = 0
	}
	q.retryAt = 0
	return 0, q.retry(ctx)
}

// work surveys some blocks of unknown rank, and fetches some of those with the fewest copies. It reports
// whether there was any work.
func (q *resync) work(ctx context.Context) (busy bool, err error) {
	for range surveysBefore {
		page, err := q.s.ranked(rankUnknown, rankUnknown, haveMax)
		if err != nil {
			return false, err
		}
		if len(page) == 0 {
			break
		}
		busy = true
		if err := q.survey(ctx, page); err != nil {
			return true, err
		}
	}
	batch, err := q.s.byFewestCopies(resyncBatch)
	if err != nil {
		return false, err
	}
	// by an error of this node, such as a full disk: then the other blocks are not fetched
	spoilt := rt.NewFuture[struct{}](q.s.env)
	err = rt.Each(ctx, q.s.env, ResyncJob, resyncTasks, len(batch), func(ctx context.Context, i int) error {
		if spoilt.Done() {
			return nil
		}
		err := q.fetch(ctx, batch[i])
		if err != nil {
			spoilt.Set(struct{}{}, err)
		}
		return err
	})
	return busy || len(batch) > 0, err
}

// unavailable is the state of the job while some blocks cannot be fetched.
func unavailable(lost, noRoom, markedLost int64) error {
	if lost > 0 {
		return fmt.Errorf("%d blocks are on no replica that answers; granary block lost lists them",
			lost)
	}
	if noRoom > 0 {
		return fmt.Errorf("%d blocks do not fit into the capacity of the node: see granary usage", noRoom)
	}
	return fmt.Errorf("%d blocks are marked lost; a copy that turns up is fetched", markedLost)
}

// retry resets the rank of blocks that no replica held, or that did not fit, to unknown.
func (q *resync) retry(ctx context.Context) error {
	for {
		page, err := q.s.ranked(rankNoRoom, rankUnavailable, haveMax)
		if err != nil || len(page) == 0 {
			return err
		}
		err = q.s.kv.Update(ctx, func(w kv.Writer) error {
			for _, h := range page {
				rerank(w, h, rankUnknown)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
}

// survey counts the copies of blocks on their replicas, and ranks the blocks by that.
func (q *resync) survey(ctx context.Context, page []Hash) error {
	copies, silent, err := q.s.copies(ctx, page)
	if err != nil {
		return err
	}
	gone := 0
	err = q.s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) error {
		for i, h := range page {
			tx := rows(h[:])
			if copies[i] > 0 && q.s.fits(tx.Records(), h) {
				rerank(tx.Records(), h, min(rank(copies[i]), rankMany))
				continue
			}
			live, err := q.s.rows.live(&tx.Reader)
			if err != nil {
				return err
			}
			if live && copies[i] > 0 {
				rerank(tx.Records(), h, rankNoRoom)
			} else if live && silent[i] {
				rerank(tx.Records(), h, rankUnavailable)
			} else if live {
				q.s.env.Sometimes("every replica lacks a block", true)
				rerank(tx.Records(), h, rankConfirmedMissing)
			} else if was, _ := unqueueRepair(tx.Records(), h); was {
				gone++
			}
		}
		return nil
	})
	for range gone {
		q.dequeued()
	}
	return err
}

// fetch restores one block. It is no error if no replica delivers it: a later retry asks again.
//
// Errors: those of this node.
func (q *resync) fetch(ctx context.Context, h Hash) error {
	s := q.s
	if needed, err := s.needsRepair(h); err != nil || !needed {
		return errors.Join(err, s.withHash(ctx, h, func() error { return s.unqueueNeedless(ctx, h) }))
	}
	if full, err := s.postpone(ctx, h); full || err != nil {
		return err
	}
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return err
	}
	buf, err := s.healing.acquire(ctx)
	if err != nil {
		return err
	}
	defer buf.Release()
	for _, from := range s.order(view.Targets()) {
		if from == s.env.Self() {
			continue
		}
		stored, err := s.fetchStored(ctx, h, from, buf)
		if err == nil {
			if err = s.restore(ctx, h, stored); err != nil {
				return err
			}
			q.fetched.Add(1)
			s.env.Count("block_resync_total", 1)
			s.env.Count("block_resync_bytes_total", float64(len(stored)))
			s.env.Sometimes("resync brought a block", true)
			return q.job.Pace(ctx, int64(len(stored)))
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if !errors.Is(err, ErrNotFound) {
			s.env.Debug("a replica did not deliver a missing block", "block", h,
				"node", s.topology.Describe(from), "err", err)
		}
	}
	s.env.Sometimes("resync found a block nowhere", true)
	return s.kv.Update(ctx, func(w kv.Writer) error { rerank(w, h, rankUnavailable); return nil })
}

// fetchStored fetches the stored form of a block from a node, and verifies it.
func (s *Store) fetchStored(ctx context.Context, h Hash, from rt.NodeID, buf *Buffer) ([]byte, error) {
	ctx, cancel := s.env.WithTimeout(ctx, getTimeout)
	defer cancel()
	_, body, err := methodGet.CallBody(ctx, s.endpoint, from, &getRequest{Hash: h, Heal: true}, rpc.Body{})
	if err != nil {
		return nil, err
	}
	defer body.Close()
	stored, err := readAll(buf.mem[:0], body)
	if err != nil {
		return nil, err
	}
	return stored, s.codecs.verify(ctx, stored, h)
}

// needsRepair reports whether a block has a live reference here and is not present.
func (s *Store) needsRepair(h Hash) (needed bool, err error) {
	if here, err := s.present(h); err != nil || here {
		return false, err
	}
	err = s.tables.Local(h[:], func(r *replica.Reader) error { needed, err = s.rows.live(r); return err })
	return needed, err
}

// unqueueNeedless removes a block from the repair queue if it needs no repair. Under the hash's mutex.
func (s *Store) unqueueNeedless(ctx context.Context, h Hash) error {
	needed, err := s.needsRepair(h)
	if err != nil || needed {
		return err
	}
	was := false
	err = s.kv.Update(ctx, func(w kv.Writer) error { was, _ = unqueueRepair(w, h); return nil })
	if err == nil && was {
		s.resync.dequeued()
	}
	return err
}

// restore stores the verified stored form of a queued block, under the mutex of its hash: first the file,
// then its record.
func (s *Store) restore(ctx context.Context, h Hash, stored []byte) error {
	return s.withHash(ctx, h, func() error {
		if needed, err := s.needsRepair(h); err != nil || !needed {
			return errors.Join(err, s.unqueueNeedless(ctx, h))
		}
		if full, err := s.postpone(ctx, h); full || err != nil {
			return err
		}
		if err := s.disk.Write(ctx, h, stored); err != nil {
			return fmt.Errorf("store block %v: %w", h, err)
		}
		live, was, why := false, false, reasonNew
		err := s.tables.Change(ctx, func(rows func([]byte) *replica.Tx) (err error) {
			tx := rows(h[:])
			if live, err = s.rows.live(&tx.Reader); err != nil {
				return err
			}
			was, why = unqueueRepair(tx.Records(), h)
			if !live {
				return nil
			}
			return s.recordPresent(tx, h, len(stored), why)
		})
		if err != nil {
			return err
		}
		if was {
			s.resync.dequeued()
		}
		if !live {
			return s.disk.Remove(ctx, h)
		}
		if why == reasonLost {
			s.scrub.healed()
		}
		return nil
	})
}

// recordPresent records a block as present. why is the reason of its repair; if it was marked lost, its
// references are cleared of that.
func (s *Store) recordPresent(tx *replica.Tx, h Hash, size int, why reason) error {
	tx.Records().Put(presentKey(h), sizeRecord(size))
	s.used.add(h, int64(size))
	if why != reasonMarkedLost {
		return nil
	}
	s.env.Sometimes("a block that was given up turned up", true)
	found, err := s.rows.clearLostRows(tx.Records(), h)
	if err != nil {
		return err
	}
	return tx.ApplyRows(found)
}

// haveMax is how many blocks one message asks about.
const haveMax = 512

// haveRequest asks a node which of the blocks it holds.
type haveRequest struct {
	Hashes [][]byte `cbor:"1,keyasint"`
}

// haveResponse has one byte per hash: 1 for a present block.
type haveResponse struct {
	Have []byte `cbor:"1,keyasint"`
}

// methodHave goes from a replica to another one of a block: it tells which of the blocks it holds, to
// repair those with the fewest copies first.
var methodHave = rpc.NewMethod[haveRequest, haveResponse]("block.have", rpc.Meta)

const haveTimeout = 10 * time.Second

func (s *Store) handleHave(_ context.Context, _ rt.NodeID, req *haveRequest) (*haveResponse, error) {
	hashes, err := hashesOf(req.Hashes, haveMax)
	if err != nil {
		return nil, err
	}
	resp := &haveResponse{Have: make([]byte, len(hashes))}
	return resp, s.kv.View(func(r kv.Reader) error {
		for i, h := range hashes {
			if r.Get(presentKey(h)) != nil {
				resp.Have[i] = 1
			}
		}
		return nil
	})
}

// hashesOf parses the hashes of a request.
func hashesOf(raw [][]byte, most int) ([]Hash, error) {
	if len(raw) > most {
		return nil, fmt.Errorf("%d hashes, at most %d: %w", len(raw), most, rpc.ErrMalformed)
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

// copies counts, for each block, the other replicas that hold it. silent says whether any of them did not
// answer.
func (s *Store) copies(ctx context.Context, page []Hash) (counts []int, silent []bool, err error) {
	asked, _, err := s.byReplica(page)
	if err != nil {
		return nil, nil, err
	}
	counts, silent = make([]int, len(page)), make([]bool, len(page))
	answers := make([]*haveResponse, len(asked))
	ask := func(ctx context.Context, i int) error {
		req := &haveRequest{}
		for _, at := range asked[i].at {
			req.Hashes = append(req.Hashes, page[at][:])
		}
		ctx, cancel := s.env.WithTimeout(ctx, haveTimeout)
		defer cancel()
		if asked[i].node != s.env.Self() {
			// no answer counts as no copy
			answers[i], _ = methodHave.Call(ctx, s.endpoint, asked[i].node, req)
		}
		return nil
	}
	err = rt.Each(ctx, s.env, "resync survey", len(asked), len(asked), ask)
	for i, a := range answers {
		for n, at := range asked[i].at {
			switch {
			case asked[i].node == s.env.Self():
			case a == nil || n >= len(a.Have):
				silent[at] = true
			case a.Have[n] == 1:
				counts[at]++
			}
		}
	}
	return counts, silent, errors.Join(err, ctx.Err())
}

// share is the subset of some blocks that have a node as replica.
type share struct {
	node rt.NodeID
	at   []int // indexes of the blocks
	// plan is the oldest plan of these blocks: it is refused if the plan of any of them would be.
	plan migration.Plan
}

// byReplica groups blocks by replica, ordered by node. views has the view of each block.
func (s *Store) byReplica(page []Hash) (all []share, views []migration.View, err error) {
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
				at[n], all = k, append(all, share{node: n, plan: view.Plan()})
			}
			all[k].at = append(all[k].at, i)
			all[k].plan = all[k].plan.Least(view.Plan())
		}
	}
	slices.SortFunc(all, func(a, b share) int { return a.node.Compare(b.node) })
	return all, views, nil
}
