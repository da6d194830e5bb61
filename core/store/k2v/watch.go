package k2v

import (
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/lib/limit"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// Timeouts and limits of change notifications for polls.
const (
	// watchLease is how long a replica keeps notifying a subscribed node without a renewal.
	watchLease = 30 * time.Second
	// watchRenewInterval is how often a node renews its subscriptions. Polls also recheck at this interval,
	// which bounds the delay caused by a lost notification.
	watchRenewInterval = 10 * time.Second
	// watchesMax limits the number of partition keys for which a replica holds subscriptions.
	watchesMax = 100_000
	// notifyTimeout is the timeout for sending one change notification.
	notifyTimeout = 5 * time.Second
	// notifyMax is the maximum number of sort keys in a notification. Beyond that, the notification sets All
	// instead.
	notifyMax = 1000
)

// watchRequest subscribes the sender to the changes of a partition key for the duration watchLease.
type watchRequest struct {
	PK []byte `cbor:"1,keyasint"`
}

type watchResponse struct{}

// notifyRequest lists the sort keys that changed under a partition key. If All is set, any item may have
// changed.
type notifyRequest struct {
	PK    []byte   `cbor:"1,keyasint"`
	Sorts [][]byte `cbor:"2,keyasint,omitempty"`
	All   bool     `cbor:"3,keyasint,omitempty"`
}

type notifyResponse struct{}

var (
	// methodWatch subscribes the coordinator of a poll to a replica's changes under a partition key.
	methodWatch = rpc.NewMethod[watchRequest, watchResponse]("k2v.watch", rpc.Meta)
	// methodNotify sends the list of changed items from a replica to a subscribed node.
	methodNotify = rpc.NewMethod[notifyRequest, notifyResponse]("k2v.notify", rpc.Meta)
)

// errTooManyWatches means that a replica already has subscriptions for watchesMax partition keys.
var errTooManyWatches = rpc.RegisterError("k2v.too_many_watches", errors.New("too many partitions watched"))

// subscriptions is the replica side of polling: it records the nodes that are subscribed to each partition
// key.
type subscriptions struct {
	env   rt.Env
	lock  rt.Locker
	limit int // maximum size of pks
	pks   map[string][]subscriptionLease
	out   map[rt.NodeID]*notificationOutbox
}

type subscriptionLease struct {
	node    rt.NodeID
	expires time.Duration // reading of the monotonic clock
}

// notificationOutbox holds the unsent notifications for one node, ordered by each partition key's first change.
type notificationOutbox struct {
	order   []string
	pending map[string]*notifyRequest
	seen    map[string]map[string]bool
}

func newSubscriptions(env rt.Env) *subscriptions {
	return &subscriptions{
		env:   env,
		lock:  env.NewLock(),
		limit: watchesMax,
		pks:   map[string][]subscriptionLease{},
		out:   map[rt.NodeID]*notificationOutbox{},
	}
}

func (s *Store) handleWatch(_ context.Context, from rt.NodeID, req *watchRequest) (*watchResponse, error) {
	w := s.subscriptions
	now := s.Env.Now()
	w.lock.Lock()
	defer w.lock.Unlock()
	had, known := w.pks[string(req.PK)]
	leases := slices.DeleteFunc(had,
		func(l subscriptionLease) bool { return l.node == from || l.expires < now })
	if !known && len(w.pks) >= w.limit {
		w.dropExpired(now)
		if len(w.pks) >= w.limit {
			return nil, errTooManyWatches
		}
	}
	w.pks[string(req.PK)] = append(leases, subscriptionLease{from, now + watchLease})
	return nil, nil
}

// dropExpired deletes the partition keys whose leases have all expired. The caller must hold s.lock.
func (s *subscriptions) dropExpired(now time.Duration) {
	for pk, leases := range s.pks { //det:ok the keys are deleted, in any order
		if !slices.ContainsFunc(leases, func(l subscriptionLease) bool { return l.expires >= now }) {
			delete(s.pks, pk)
		}
	}
}

// notifySubscribers notifies the nodes subscribed to an item's partition key that the item has durably changed.
func (s *Store) notifySubscribers(at replica.Address) {
	w := s.subscriptions
	now := s.Env.Now()
	w.lock.Lock()
	leases := slices.DeleteFunc(w.pks[string(at.PK)], func(l subscriptionLease) bool { return l.expires < now })
	if len(leases) == 0 {
		delete(w.pks, string(at.PK))
	} else {
		w.pks[string(at.PK)] = leases
	}

	var idle []rt.NodeID
	for _, l := range leases {
		if w.enqueueChange(l.node, at) {
			idle = append(idle, l.node)
		}
	}
	w.lock.Unlock()

	for _, node := range idle {
		s.Group.Go("k2v notify", func(ctx context.Context) error { return s.sendOutbox(ctx, node) })
	}
}

// enqueueChange adds a change to a node's outbox. It returns true if the caller must start a task to drain
// the outbox.
func (s *subscriptions) enqueueChange(node rt.NodeID, at replica.Address) (idle bool) {
	box := s.out[node]
	idle = box == nil
	if idle {
		box = &notificationOutbox{pending: map[string]*notifyRequest{}, seen: map[string]map[string]bool{}}
		s.out[node] = box
	}

	pk, sort := string(at.PK), string(at.Sort)
	n := box.pending[pk]
	if n == nil {
		n = &notifyRequest{PK: []byte(pk)}
		box.pending[pk], box.seen[pk] = n, map[string]bool{}
		box.order = append(box.order, pk)
	}

	switch {
	case n.All || box.seen[pk][sort]:
	case len(n.Sorts) == s.env.BatchLimit("k2v: keys per notification", notifyMax):
		n.All = true
		n.Sorts = nil
		box.seen[pk] = nil
	default:
		n.Sorts, box.seen[pk][sort] = append(n.Sorts, []byte(sort)), true
	}
	return idle
}

// sendOutbox sends a node's pending notifications until its outbox is empty. Undeliverable notifications are
// dropped, because polls also recheck periodically.
func (s *Store) sendOutbox(ctx context.Context, node rt.NodeID) error {
	w := s.subscriptions
	for {
		w.lock.Lock()
		box := w.out[node]
		if len(box.order) == 0 {
			delete(w.out, node)
			w.lock.Unlock()
			return nil
		}

		pk := box.order[0]
		n := box.pending[pk]
		box.order = box.order[1:]
		delete(box.pending, pk)
		delete(box.seen, pk)
		w.lock.Unlock()

		nctx, cancel := s.Endpoint.WithTimeout(ctx, notifyTimeout, node)
		_, err := methodNotify.Call(nctx, s.Endpoint, node, n)
		cancel()
		if err != nil {
			s.Env.Sometimes("k2v notification lost", true)
		}
	}
}

// pollRegistry is the coordinator side of polling: it holds the polls waiting on this node, by partition key.
type pollRegistry struct {
	env   rt.Env
	slots *limit.Semaphore
	lock  rt.Locker
	pks   map[string]*partitionPolls
}

// partitionPolls holds the polls on one partition key, which share one subscription per replica.
type partitionPolls struct {
	polls   []*waitingPoll // guarded by watchers.lock
	renew   *rt.Mutex
	renewed time.Duration // time of the last renewal, or 0; guarded by renew
}

// waitingPoll is a PollItem or PollRange call that is waiting for a change.
type waitingPoll struct {
	client  limit.Client
	matches func(sk string) bool
	wake    rt.Waiter // unparked when a matching item changes
}

func newPollRegistry(env rt.Env) *pollRegistry {
	return &pollRegistry{
		env:   env,
		slots: limit.NewSemaphore(env, PollsMax),
		lock:  env.NewLock(),
		pks:   map[string]*partitionPolls{},
	}
}

func (r *pollRegistry) waitingCount() int { return int(r.slots.UnitsInUse()) }

func (s *Store) handleNotify(_ context.Context, _ rt.NodeID, req *notifyRequest) (*notifyResponse, error) {
	w := s.watchers
	w.lock.Lock()
	defer w.lock.Unlock()
	if at := w.pks[string(req.PK)]; at != nil {
		for _, p := range at.polls {
			if req.All || slices.ContainsFunc(req.Sorts, func(sort []byte) bool { return p.matches(string(sort)) }) {
				p.wake.Unpark() // a poll that is not waiting returns from its next wait immediately
			}
		}
	}
	return nil, nil
}

// addPoll registers a poll on a partition key. It returns ErrTooManyPolls if no slot is available for the
// client.
func (r *pollRegistry) addPoll(pk []byte, p *waitingPoll) (*partitionPolls, error) {
	if !r.slots.TryAcquireShare(p.client, 1) {
		return nil, ErrTooManyPolls
	}
	r.lock.Lock()
	defer r.lock.Unlock()
	at := r.pks[string(pk)]
	if at == nil {
		at = &partitionPolls{renew: rt.NewMutex(r.env)}
		r.pks[string(pk)] = at
	}
	at.polls = append(at.polls, p)
	return at, nil
}

func (r *pollRegistry) removePoll(pk []byte, p *waitingPoll) {
	r.slots.Release(p.client, 1)
	r.lock.Lock()
	defer r.lock.Unlock()
	at := r.pks[string(pk)]
	i := slices.Index(at.polls, p)
	at.polls = slices.Delete(at.polls, i, i+1)
	if len(at.polls) == 0 {
		delete(r.pks, string(pk))
	}
}

// renewSubscriptions renews this node's subscription to a partition key if that is due. It needs a read quorum of
// the replicas, which intersects every write quorum.
func (s *Store) renewSubscriptions(ctx context.Context, pk []byte, at *partitionPolls) error {
	if err := at.renew.Lock(ctx); err != nil {
		return err
	}
	defer at.renew.Unlock()

	if at.renewed > 0 && s.Env.Now()-at.renewed < watchRenewInterval {
		return nil
	}
	view, err := s.Topology.View(layout.PrefixOf(pk))
	if err != nil {
		return err
	}

	now := s.Env.Now()
	err = callReadQuorum(ctx, s, view, nil, "watch", func(ctx context.Context, to rt.NodeID) (*watchResponse, error) {
		return methodWatch.Call(ctx, s.Endpoint, to, &watchRequest{PK: pk})
	}, func(rt.NodeID, *watchResponse) error { return nil })
	if err == nil {
		at.renewed = now
	}
	return err
}

// callReadQuorum calls every replica of the read set and passes the replies of a read quorum to onReply. It then
// waits for each further reply for as long as grace returns, until that is 0; grace may be nil. A reply for which
// onReply returns an error does not count toward the quorum.
func callReadQuorum[R any](ctx context.Context, s *Store, view migration.View, grace func() time.Duration,
	subject string, call func(context.Context, rt.NodeID) (R, error), onReply func(rt.NodeID, R) error) error {
	ctx, cancel := s.Env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	set := view.ReadSet()
	round := quorum.StartRound(s.Quorum, s.Topology.Nearest(set.Nodes), 0, replica.ReadTimeout, call)
	defer round.Close()

	tally := quorum.NewReadTally(set.ForReads())
	count := func(reply quorum.Reply[R]) {
		if reply.Err == nil {
			reply.Err = onReply(reply.Node, reply.Value)
		}
		if errors.Is(reply.Err, migration.ErrOldLayout) {
			_ = s.Topology.FetchDocument(ctx, reply.Node) // so that the next attempt uses the newer layout
		}
		tally.Add(reply.Node, reply.ToAnswer(quorum.Stored))
	}

	for reply := range round.Gather(ctx, 0, tally) {
		count(reply)
	}
	if tally.Verdict(false) != quorum.Acked {
		s.Quorum.CountFailure("k2v_poll")
		return tally.QuorumError(subject, s.Topology.Describe, false)
	}

	for grace != nil && grace() > 0 {
		reply, err := round.Next(ctx, grace())
		if err != nil {
			break
		}
		count(reply)
	}
	return nil
}
