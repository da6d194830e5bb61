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

// Times and limits of watching.
const (
	// watchLease is how long a replica notifies a node without a renewal.
	watchLease = 30 * time.Second
	// watchRenew is how often the node renews its leases. A poll without notifications looks as often by
	// itself, so a lost message costs at most that time.
	watchRenew = 10 * time.Second
	// watchesMax bounds the partition keys that a replica watches for other nodes.
	watchesMax = 100_000
	// notifyTimeout bounds the sending of one notification.
	notifyTimeout = 5 * time.Second
	// notifyMax is the most changed items that one notification names; for more it says "all".
	notifyMax = 1000
)

// watchRequest asks a replica for notifications about a partition key, for watchLease.
type watchRequest struct {
	PK []byte `cbor:"1,keyasint"`
}

type watchResponse struct{}

// notifyRequest names the changed items of a partition key.
type notifyRequest struct {
	PK    []byte   `cbor:"1,keyasint"`
	Sorts [][]byte `cbor:"2,keyasint,omitempty"`
	All   bool     `cbor:"3,keyasint,omitempty"`
}

type notifyResponse struct{}

var (
	// methodWatch goes from the node that a client polls at to a replica: it subscribes to changes of a
	// partition key.
	methodWatch = rpc.NewMethod[watchRequest, watchResponse]("k2v.watch", rpc.Meta)
	// methodNotify goes from a replica to the node that watches: it tells which items changed.
	methodNotify = rpc.NewMethod[notifyRequest, notifyResponse]("k2v.notify", rpc.Meta)
)

// errTooManyWatches means that a replica watches watchesMax partition keys.
var errTooManyWatches = rpc.RegisterError("k2v.watches", errors.New("too many partitions watched"))

// watched has the subscriptions at a replica: which nodes watch which partition keys.
type watched struct {
	env  rt.Env
	lock rt.Locker
	most int // of pks
	pks  map[string][]lease
	out  map[rt.NodeID]*outbox
}

type lease struct {
	node rt.NodeID
	ends time.Duration // on the monotonic clock
}

// outbox has the notifications that a node was not sent yet, in order of the first change.
type outbox struct {
	order []string
	news  map[string]*notifyRequest
	seen  map[string]map[string]bool
}

func newWatched(env rt.Env) *watched {
	return &watched{env: env, lock: env.NewLock(), most: watchesMax, pks: map[string][]lease{},
		out: map[rt.NodeID]*outbox{}}
}

func (s *Store) handleWatch(_ context.Context, from rt.NodeID, req *watchRequest) (*watchResponse, error) {
	w := s.watched
	now := s.env.Now()
	w.lock.Lock()
	defer w.lock.Unlock()
	had, known := w.pks[string(req.PK)]
	leases := slices.DeleteFunc(had,
		func(l lease) bool { return l.node == from || l.ends < now })
	if !known && len(w.pks) >= w.most {
		if w.sweep(now); len(w.pks) >= w.most {
			return nil, errTooManyWatches
		}
	}
	w.pks[string(req.PK)] = append(leases, lease{from, now + watchLease})
	return nil, nil
}

// sweep deletes the partition keys whose leases have all expired. Under the lock.
func (w *watched) sweep(now time.Duration) {
	for pk, leases := range w.pks { //det:ok the keys are deleted, in any order
		if !slices.ContainsFunc(leases, func(l lease) bool { return l.ends >= now }) {
			delete(w.pks, pk)
		}
	}
}

// changed notifies the nodes that watch an item about a durable change.
func (s *Store) changed(at replica.Address) {
	w := s.watched
	now := s.env.Now()
	w.lock.Lock()
	leases := slices.DeleteFunc(w.pks[string(at.PK)], func(l lease) bool { return l.ends < now })
	if len(leases) == 0 {
		delete(w.pks, string(at.PK))
	} else {
		w.pks[string(at.PK)] = leases
	}
	var idle []rt.NodeID
	for _, l := range leases {
		if w.put(l.node, at) {
			idle = append(idle, l.node)
		}
	}
	w.lock.Unlock()
	for _, node := range idle {
		s.group.Go("k2v notify", func(ctx context.Context) error { return s.sendOutbox(ctx, node) })
	}
}

// put adds a change to a node's outbox, and reports whether no task is sending from it.
func (w *watched) put(node rt.NodeID, at replica.Address) (idle bool) {
	box := w.out[node]
	if idle = box == nil; idle {
		box = &outbox{news: map[string]*notifyRequest{}, seen: map[string]map[string]bool{}}
		w.out[node] = box
	}
	pk, sort := string(at.PK), string(at.Sort)
	n := box.news[pk]
	if n == nil {
		n = &notifyRequest{PK: []byte(pk)}
		box.news[pk], box.seen[pk] = n, map[string]bool{}
		box.order = append(box.order, pk)
	}
	switch {
	case n.All || box.seen[pk][sort]:
	case len(n.Sorts) == notifyMax:
		n.All, n.Sorts, box.seen[pk] = true, nil, nil
	default:
		n.Sorts, box.seen[pk][sort] = append(n.Sorts, []byte(sort)), true
	}
	return idle
}

// sendOutbox sends the notifications of a node's outbox. Undeliverable ones are dropped, since polls also
// look by themselves.
func (s *Store) sendOutbox(ctx context.Context, node rt.NodeID) error {
	w := s.watched
	for {
		w.lock.Lock()
		box := w.out[node]
		if len(box.order) == 0 {
			delete(w.out, node)
			w.lock.Unlock()
			return nil
		}
		pk := box.order[0]
		n := box.news[pk]
		box.order = box.order[1:]
		delete(box.news, pk)
		delete(box.seen, pk)
		w.lock.Unlock()
		nctx, cancel := s.env.WithTimeout(ctx, notifyTimeout)
		_, err := methodNotify.Call(nctx, s.endpoint, node, n)
		cancel()
		if err != nil {
			s.env.Sometimes("k2v notification lost", true)
		}
	}
}

// watchers has the polls that wait at this node, by partition key.
type watchers struct {
	env    rt.Env
	places *limit.Semaphore
	lock   rt.Locker
	pks    map[string]*watcher
}

// watcher has the polls on one partition key, which share its leases.
type watcher struct {
	polls   []*poll // under the lock of watchers
	renew   *rt.Mutex
	renewed time.Duration // when the leases began, 0 for never; under renew
}

// poll is a waiting poll.
type poll struct {
	client limit.Client
	holds  func(sk string) bool
	wake   rt.Waiter // its token: something changed
}

func newWatchers(env rt.Env) *watchers {
	return &watchers{env: env, places: limit.NewSemaphore(env, PollsMax), lock: env.NewLock(),
		pks: map[string]*watcher{}}
}

func (w *watchers) waiting() int { return int(w.places.InUse()) }

func (s *Store) handleNotify(_ context.Context, _ rt.NodeID, req *notifyRequest) (*notifyResponse, error) {
	w := s.watchers
	w.lock.Lock()
	defer w.lock.Unlock()
	if at := w.pks[string(req.PK)]; at != nil {
		for _, p := range at.polls {
			if req.All || p.wants(req.Sorts) {
				p.wakeUp()
			}
		}
	}
	return nil, nil
}

func (p *poll) wants(sorts [][]byte) bool {
	return slices.ContainsFunc(sorts, func(sort []byte) bool { return p.holds(string(sort)) })
}

// wakeUp wakes the poll, or lets its next wait end at once.
func (p *poll) wakeUp() { p.wake.Unpark() }

// join adds a poll.
func (w *watchers) join(pk []byte, p *poll) (*watcher, error) {
	if !w.places.TryShare(p.client, 1) {
		return nil, ErrTooManyPolls
	}
	w.lock.Lock()
	defer w.lock.Unlock()
	at := w.pks[string(pk)]
	if at == nil {
		at = &watcher{renew: rt.NewMutex(w.env)}
		w.pks[string(pk)] = at
	}
	at.polls = append(at.polls, p)
	return at, nil
}

func (w *watchers) leave(pk []byte, p *poll) {
	w.places.Release(p.client, 1)
	w.lock.Lock()
	defer w.lock.Unlock()
	at := w.pks[string(pk)]
	i := slices.Index(at.polls, p)
	at.polls = slices.Delete(at.polls, i, i+1)
	if len(at.polls) == 0 {
		delete(w.pks, string(pk))
	}
}

// watch renews this node's leases at a read quorum of replicas, which intersects every write quorum.
func (s *Store) watch(ctx context.Context, pk []byte, at *watcher) error {
	if err := at.renew.Lock(ctx); err != nil {
		return err
	}
	defer at.renew.Unlock()
	if at.renewed > 0 && s.env.Now()-at.renewed < watchRenew {
		return nil
	}
	view, err := s.topology.View(layout.PrefixOf(pk))
	if err != nil {
		return err
	}
	now := s.env.Now()
	err = askReplicas(ctx, s, view, nil, "watch", func(ctx context.Context, to rt.NodeID) (*watchResponse,
		error) {
		return methodWatch.Call(ctx, s.endpoint, to, &watchRequest{PK: pk})
	}, func(rt.NodeID, *watchResponse) error { return nil })
	if err == nil {
		at.renewed = now
	}
	return err
}

// askReplicas makes a round over the read set. It passes to take the answers of a read quorum, and those that
// arrive within pollGrace while more reports true. An answer for which take returns an error does not count.
func askReplicas[R any](ctx context.Context, s *Store, view migration.View, more func() bool,
	subject string, call func(context.Context, rt.NodeID) (R, error), take func(rt.NodeID, R) error) error {
	ctx, cancel := s.env.WithTimeout(ctx, replica.ReadTimeout)
	defer cancel()
	set := view.ReadSet()
	round := quorum.Start(s.quorum, s.topology.Nearest(set.Nodes), 0, replica.ReadTimeout, call)
	defer round.Close()
	tally := quorum.NewReadTally(set.Reading())
	count := func(reply quorum.Reply[R]) {
		if reply.Err == nil {
			reply.Err = take(reply.Node, reply.Value)
		}
		if errors.Is(reply.Err, migration.ErrOldLayout) {
			_ = s.topology.Learn(ctx, reply.Node) // for the next attempt
		}
		tally.Add(reply.Node, reply.Answer(quorum.Stored))
	}
	for reply := range round.Gather(ctx, 0, tally) {
		count(reply)
	}
	if tally.Verdict(false) != quorum.Acked {
		s.quorum.Missed("k2v poll")
		return tally.Missed(subject, s.topology.Describe, false)
	}
	for more != nil && more() {
		reply, err := round.Next(ctx, pollGrace)
		if err != nil {
			break
		}
		count(reply)
	}
	return nil
}
