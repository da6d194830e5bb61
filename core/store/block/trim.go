package block

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// TrimJob is the name of the background job that replaces the copies of erasure-coded blocks with fragments.
const TrimJob = "trim"

const (
	// trimSpeed is the default rate limit of the trim job, in bytes read per second.
	trimSpeed = 64 << 20
	// trimPage is the number of blocks about which the replicas are asked at once, and trimTasks the number that
	// are trimmed concurrently.
	trimPage  = 64
	trimTasks = 4
	// digestRowsMax is the number of reference rows above which a block keeps its copies. So many owners share it
	// that coding would save little.
	digestRowsMax = 1024
)

// TrimBacklog describes the copies on this node that are waiting to be replaced by fragments.
type TrimBacklog struct {
	Blocks int64 `cbor:"1,keyasint,omitempty"`
	Bytes  int64 `cbor:"2,keyasint,omitempty"` // stored size of the copies
	// Waiting says why the latest pass left due copies in place, as a clause such as "waiting for node a". It is
	// empty if it left none.
	Waiting string `cbor:"3,keyasint,omitempty"`
}

// trimJob walks the trim queue once per trim delay. A trim sends no content: each replica cuts its fragment from its
// own copy.
type trimJob struct {
	*queueBacklog
	s       *Store
	bytes   atomic.Int64           // total size of the queued copies
	waiting atomic.Pointer[string] // TrimBacklog.Waiting of the latest pass
	reason  atomic.Pointer[string] // the same for the running pass

	// Only the worker accesses these fields.
	cursor []byte        // next key of the running pass, or nil
	nextAt time.Duration // start of the next pass, or 0 if none is scheduled
}

func newTrimJob(s *Store, jobs *job.Registry) *trimJob {
	j := jobs.NewJob(TrimJob, "blocks")
	j.SetSpeedLimit(trimSpeed)
	return &trimJob{queueBacklog: newBacklog(s.env, j), s: s}
}

// TrimBacklog returns this node's backlog of copies to trim. It does not block.
func (s *Store) TrimBacklog() TrimBacklog {
	b := TrimBacklog{Blocks: s.trim.len(), Bytes: s.trim.bytes.Load()}
	if waiting := s.trim.waiting.Load(); waiting != nil && b.Blocks > 0 {
		b.Waiting = *waiting
	}
	return b
}

// loadState counts the entries that were queued before the last restart.
func (q *trimJob) loadState() error {
	n, err := q.s.countKeys(keyTrim, kv.PrefixEnd(keyTrim), func(_, entry []byte) bool {
		q.bytes.Add(trimEntrySize(entry))
		return true
	})
	q.setInitialLength(n)
	return err
}

// postpone records why a block stays in the queue.
func (q *trimJob) postpone(reason string) { q.reason.Store(&reason) }

// runStep handles one page of the queue, or returns the time until the next pass.
func (q *trimJob) runStep(ctx context.Context) (rest time.Duration, err error) {
	if now := q.s.env.Now(); q.cursor == nil {
		if q.len() <= 0 {
			q.nextAt = 0
			q.waiting.Store(nil)
			return job.Idle, nil
		}
		if q.nextAt = cmp.Or(q.nextAt, now+q.s.trimDelay); now < q.nextAt {
			return q.nextAt - now, nil
		}
		q.cursor, q.nextAt = keyTrim, 0
	}
	due, next, err := q.s.listDueTrims(q.cursor)
	if err != nil {
		return 0, err
	}
	err = q.trimBlocks(ctx, due) // the pass continues after an error, so that one block cannot hold up the rest
	if err != nil {
		q.postpone("failing: " + err.Error())
	}
	if q.cursor = next; next == nil {
		q.waiting.Store(q.reason.Swap(nil))
	}
	return 0, err
}

// trimCandidate is a copy that may be trimmed if all replicas agree.
type trimCandidate struct {
	hash   Hash
	set    layout.QuorumSet // the only live set
	digest []byte           // of this node's live references
}

func (q *trimJob) trimBlocks(ctx context.Context, due []Hash) (err error) {
	s := q.s
	var candidates []trimCandidate
	var hashes, obsolete []Hash
	for _, h := range due {
		c, trimmable, failed := q.examine(ctx, h)
		switch err = cmp.Or(err, failed); {
		case failed != nil:
		case !trimmable:
			obsolete = append(obsolete, h)
		case q.isSetReady(c.set):
			candidates, hashes = append(candidates, c), append(hashes, h)
		}
	}
	if err = cmp.Or(q.dropObsolete(ctx, obsolete), err); len(candidates) == 0 {
		return err
	}
	agreed, failed := q.askReplicas(ctx, candidates, hashes)
	return cmp.Or(failed, rt.Each(ctx, s.env, TrimJob, trimTasks, len(agreed), func(ctx context.Context, i int) error {
		read := 0
		err := s.withHashLock(ctx, agreed[i].hash, func() (err error) {
			read, err = q.trimBlock(ctx, agreed[i])
			return err
		})
		return cmp.Or(err, q.job.Throttle(ctx, int64(read)))
	}), err)
}

// examine reports whether a queued block is still a copy whose live references are all coded. If a fragment is
// recorded, it first checks the file, which is still the copy if a trim was interrupted.
func (q *trimJob) examine(ctx context.Context, h Hash) (c trimCandidate, trimmable bool, err error) {
	s := q.s
	held, present, err := s.Holding(h)
	if err == nil && present && !held.IsCopy() {
		err = s.withHashLock(ctx, h, func() error { return s.reconcile(ctx, h) })
	}
	if err != nil {
		return c, false, err
	}
	view, err := s.topology.View(layout.PrefixOf(h[:]))
	if err != nil {
		return c, false, err
	}
	if c.hash = h; len(view.Live) == 1 {
		c.set = view.Live[0]
	}
	err = s.tables.ViewLocal(h[:], func(r *replica.Reader) error { c.digest, err = s.trimDigest(r, h); return err })
	return c, c.digest != nil && s.CodeEnabled(), err
}

// trimDigest returns the digest of a block's live references, or nil unless this node has a copy and all those
// references are coded.
func (s *Store) trimDigest(rows *replica.Reader, h Hash) ([]byte, error) {
	if !hasCopy(rows.Records(), h) {
		return nil, nil
	}
	return s.rows.codedRefsDigest(rows)
}

// codedRefsDigest returns a hash of the owners of a block's live references. It returns nil if there are none, if
// any is not coded, or if the block has more than digestRowsMax rows.
func (r *RefTable) codedRefsDigest(rows *replica.Reader) ([]byte, error) {
	var owners []byte
	scanned, eligible := 0, true
	err := r.refs.Scan(rows, nil, nil, func(owner []byte, v refRow) bool {
		if scanned++; v.isLive() {
			owners = append(owners, owner...)
		}
		eligible = scanned <= digestRowsMax && (v.Coded || !v.isLive())
		return eligible
	})
	if err != nil || !eligible || len(owners) == 0 {
		return nil, err
	}
	digest := HashOf(owners)
	return digest[:], nil
}

// dropObsolete removes blocks from the queue, unless they have become trimmable again since they were examined.
func (q *trimJob) dropObsolete(ctx context.Context, hashes []Hash) error {
	if len(hashes) == 0 {
		return nil
	}
	s := q.s
	return s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		for _, h := range hashes {
			tx := rows(h[:])
			digest, err := s.trimDigest(&tx.Reader, h)
			if err != nil {
				return err
			}
			if digest == nil || !s.isLayoutChanging(tx.Records()) && !s.CodeEnabled() {
				s.unqueueTrim(tx, h)
			}
		}
		return nil
	})
}

// isSetReady reports whether all n replicas of a set can be asked. set is the zero value during a migration.
func (q *trimJob) isSetReady(set layout.QuorumSet) bool {
	s := q.s
	if !set.Code.Enabled() || !slices.Contains(set.Nodes, s.env.Self()) {
		q.postpone("waiting for the layout migration")
		return false
	}
	for _, holder := range set.Code.Holders {
		if id := holder.Node; !slices.Contains(set.Nodes, id) || id != s.env.Self() && !s.endpoint.Connected(id) {
			q.postpone("waiting for " + s.topology.Describe(id))
			return false
		}
	}
	return true
}

// askReplicas returns the candidates for which every replica holds its fragment or a copy, and has the same live
// references as this node. A replica that held the block only for another owner could remove it at any time.
func (q *trimJob) askReplicas(ctx context.Context, candidates []trimCandidate, hashes []Hash) ([]trimCandidate, error) {
	s := q.s
	var batches []replicaBatch
	for i, c := range candidates {
		for _, id := range c.set.Nodes {
			if id != s.env.Self() {
				batches = addToBatch(batches, id, i)
			}
		}
	}
	answers, err := s.queryPresence(ctx, hashes, batches, true)
	if err != nil {
		return nil, err
	}
	refusals := make([]int, len(candidates))
	for i, b := range batches {
		for n, at := range b.indexes {
			c := candidates[at]
			held, present := answers[i].holding(n)
			if !present || !held.Covers(holdingInSet(c.set, b.node)) || !bytes.Equal(answers[i].digest(n), c.digest) {
				refusals[at]++
				s.env.Sometimes("a replica held up a trim", true)
				q.postpone("waiting for " + s.topology.Describe(b.node) + " to catch up")
			}
		}
	}
	var agreed []trimCandidate
	for i, c := range candidates {
		if refusals[i] == 0 {
			agreed = append(agreed, c)
		}
	}
	return agreed, nil
}

// errTrimOvertaken means that the references or the layout changed after the replicas were asked about a trim.
var errTrimOvertaken = errors.New("the trim was overtaken")

// trimBlock replaces this node's copy of a block with its fragment, and returns the number of bytes read. The
// record changes before the file, so the node never claims more than it has. The queue entry is deleted last, so
// that an interrupted trim is noticed. The caller must hold the hash lock.
func (q *trimJob) trimBlock(ctx context.Context, c trimCandidate) (read int, err error) {
	s, h, want := q.s, c.hash, holdingInSet(c.set, q.s.env.Self())
	buf, err := s.checking.acquire(ctx)
	if err != nil {
		return 0, err
	}
	defer buf.Release()
	stored, err := s.disk.Read(ctx, h, buf.mem[:0])
	if read = len(stored); err == nil {
		buf.Data, err = s.codecs.decodeStored(ctx, stored, h, buf.mem)
	}
	if isDamage(err) || errors.Is(err, errFragment) {
		return read, s.reconcileFiles(ctx, h, buf)
	}
	if err == nil && read > s.uncodedMax(len(buf.Data), want.Data) {
		err = q.replaceCopy(ctx, c, buf, want)
	}
	if errors.Is(err, errTrimOvertaken) {
		s.env.Sometimes("a trim was overtaken", true)
		q.postpone("waiting for the layout migration or for concurrent writes")
		return read, nil
	} else if err != nil {
		return read, err
	}
	return read, s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		s.unqueueTrim(rows(h[:]), h)
		return nil
	})
}

// replaceCopy performs the two durable steps of a trim. buf holds the block's content.
func (q *trimJob) replaceCopy(ctx context.Context, c trimCandidate, buf *Buffer, want Holding) error {
	s, h := q.s, c.hash
	fragment, err := s.replaceWithFragment(ctx, h, buf, want)
	if err != nil {
		return err
	}
	err = s.tables.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(h[:])
		digest, err := s.trimDigest(&tx.Reader, h)
		if err != nil {
			return err
		}
		if !bytes.Equal(digest, c.digest) {
			return errTrimOvertaken
		}
		if migration.AdmitIfNotMigrating(s.env, tx.Records(), c.set.Version) != nil {
			return errTrimOvertaken // a migration may have counted the copy
		}
		_, err = s.recordPresent(tx, h, presenceOf(fragment))
		return err
	})
	if err == nil {
		err = s.disk.Write(ctx, h, fragment) // this frees space, so it does not depend on checkSpace
	}
	if err == nil {
		s.env.Sometimes("a copy was trimmed to a fragment", true)
		s.env.Count("block_trimmed_total", 1)
	}
	return err
}
