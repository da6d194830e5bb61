// Package notification tells webhooks of the changes of buckets, at least once, and those of each key in their
// order.
//
// Each bucket is the work of one node: the first of its replicas that is up and has all acknowledged data. It
// reads the bucket's changes and posts them in S3's format. They are taken once the webhook has answered with
// a status of 2xx. If the node stops before that, the next one posts them again. While nodes see each other
// differently, two may post the same changes. Each event has a sequencer, by which the receiver knows what it
// has seen.
package notification

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"granary/core/lib/job"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/service/assignment"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// Job is the name of the job.
const Job = "notifications"

const (
	// look is the time between two looks for changes, and findEvery that between two for webhooks.
	look      = time.Second
	findEvery = 5 * time.Second
	// postTimeout bounds a request to a webhook.
	postTimeout = 10 * time.Second
	// tasksMax is how many webhooks are told at a time.
	tasksMax = 32
	// pagesMax is how many pages are told before the next look.
	pagesMax = 16
	// rewindEvery is the least time between two reads from the start, for changes that came late.
	rewindEvery = time.Minute
	// settleTime is how long the creation of a version is held back, in case a retry of its write gives it
	// another id. Changes older than settledAge are past any retry, and are not held back.
	settleTime = time.Second
	settledAge = 2 * time.Minute
	// answerMax is how much is read of an answer, in bytes, so that its connection can be used again.
	answerMax = 4 << 10
)

// deliveryBackoff is the mean delay after consecutive failed deliveries to a webhook.
var deliveryBackoff = rt.Backoff{Min: time.Second, Max: 2 * time.Minute}

// KeptFor and KeptMax bound the changes of a bucket that wait for its webhook. Older ones are dropped.
const (
	KeptFor = 7 * 24 * time.Hour
	KeptMax = 1_000_000
)

// Objects has the changes; *object.Store implements it.
type Objects interface {
	// Changes returns a page of what a consumer has not taken, the oldest first.
	Changes(ctx context.Context, b bucket.BucketID, c bucket.Consumer, from []byte) (page []object.Change,
		next []byte, err error)
	// Take says that a consumer is done with changes.
	Take(context.Context, bucket.BucketID, bucket.Consumer, []object.Change) error
	// MarkPublished records that the version ids of provisional changes are about to be sent.
	MarkPublished(context.Context, bucket.BucketID, bucket.Consumer, []object.Change) error
	// Waiting counts what a consumer has not taken.
	Waiting(context.Context, bucket.BucketID, bucket.Consumer) (int64, error)
}

// Buckets has the settings; *bucket.Store implements it.
type Buckets interface {
	// All lists the buckets that this node knows.
	All() ([]bucket.Bucket, error)
	// ByName finds a bucket, with the settings of some seconds ago or newer.
	ByName(context.Context, string) (bucket.Bucket, error)
}

// Config has the parts of a Worker. All are needed.
type Config struct {
	Env      rt.Env // its wall clock says how old changes are
	Objects  Objects
	Buckets  Buckets
	Topology assignment.Topology
	Endpoint *rpc.Endpoint
	Outbound outbound.Client
	Jobs     *job.Registry
	Region   string // what events name
}

// Worker is the job of a node. Safe for concurrent use.
type Worker struct {
	Config
	job   *job.Job
	group *rt.Group
	tasks *rt.Semaphore
	renew time.Duration // when to look for webhooks again

	lock  rt.Locker
	hooks []*hook // that are this node's work
}

// hook is the webhook of a bucket, and how it goes with it.
type hook struct {
	id    bucket.BucketID
	name  string // of the bucket
	busy  bool
	next  time.Duration // when to look for changes again
	pause time.Duration // after the last error; 0: there was none
	err   error
	progress
}

// progress is how far a webhook was told.
type progress struct {
	from    []byte        // the order of the last change that was told; nil: none was
	rewind  time.Duration // when from may become nil again
	oldest  time.Time     // of the changes that wait; zero: none does
	dropped int64
}

// New returns the job of a node.
func New(c Config) *Worker {
	w := &Worker{Config: c, job: c.Jobs.New(Job, "changes"), tasks: rt.NewSemaphore(c.Env, tasksMax),
		lock: c.Env.NewLock()}
	rpc.Handle(c.Endpoint, methodState, w.handleState)
	return w
}

// Start begins the work.
func (w *Worker) Start(g *rt.Group) {
	w.group = g
	w.job.Start(g, w.step)
}

// step starts a task for each webhook that is due, and returns the error of one.
func (w *Worker) step(context.Context) (time.Duration, error) {
	if w.Env.Now() >= w.renew {
		if err := w.find(); err != nil {
			return look, err
		}
		w.renew = w.Env.Now() + findEvery
	}
	w.lock.Lock()
	defer w.lock.Unlock()
	var failed error
	for _, h := range w.hooks {
		if h.err != nil {
			failed = fmt.Errorf("webhook of bucket %q: %w", h.name, h.err)
		}
		if !h.busy && w.Env.Now() >= h.next {
			h.busy = true
			w.group.Go("notify", func(ctx context.Context) error { w.serve(ctx, h); return nil })
		}
	}
	return look, failed
}

// find finds the webhooks that are this node's work.
func (w *Worker) find() error {
	all, err := w.Buckets.All()
	if err != nil {
		return err
	}
	w.lock.Lock()
	defer w.lock.Unlock()
	former := map[bucket.BucketID]*hook{}
	for _, h := range w.hooks {
		former[h.id] = h
	}
	w.hooks = nil
	for _, b := range all {
		if b.Notification == nil || !assignment.IsLocal(w.Env, w.Topology, b.ID) {
			continue
		}
		h := former[b.ID]
		if h == nil {
			h = &hook{id: b.ID, name: b.Name}
		}
		w.hooks = append(w.hooks, h)
	}
	return nil
}

// serve tells a webhook what waits for it.
func (w *Worker) serve(ctx context.Context, h *hook) {
	now := h.progress // only this task changes it
	err := rt.Guard(w.Env, "notify", func() error { return w.drain(ctx, h, &now) })
	w.lock.Lock()
	defer w.lock.Unlock()
	h.busy, h.err, h.progress = false, err, now
	if err == nil {
		h.pause, h.next = 0, 0
		return
	}
	h.pause = deliveryBackoff.Next(h.pause)
	h.next = w.Env.Now() + rt.Jitter(w.Env.Rand("notify"), h.pause)
}

// drain tells a webhook of some pages of changes. Those that have waited too long are dropped.
func (w *Worker) drain(ctx context.Context, h *hook, p *progress) error {
	waiting, err := w.Objects.Waiting(ctx, h.id, bucket.Notifier)
	if err != nil || waiting == 0 {
		p.oldest = time.Time{}
		return err
	}
	b, err := w.Buckets.ByName(ctx, h.name) // its settings may have changed
	if err != nil || b.ID != h.id || b.Notification == nil {
		return err
	}
	told, more := 0, true
	for more && told < pagesMax {
		var page []object.Change
		if page, more, err = w.readSettled(ctx, b.ID, p.from); err != nil {
			return err
		}
		if len(page) == 0 {
			break
		}
		p.oldest = page[0].At
		late := w.late(page, waiting)
		if err := w.drop(ctx, &b, page[:late], p); err != nil {
			return err
		}
		if late < len(page) {
			told++
			if err := w.tell(ctx, &b, page[late:]); err != nil {
				return err
			}
		}
		p.from, p.oldest, waiting = page[len(page)-1].Order, time.Time{}, waiting-int64(len(page))
	}
	if now := w.Env.Now(); !more && waiting > 0 && now >= p.rewind { // some came late
		p.from, p.rewind = nil, now+rewindEvery
	}
	return nil
}

// readSettled returns the next page of changes, and whether more follow. If the page has recent provisional
// changes, it is read again after settleTime, and ends before the first one that has appeared since. So the
// webhook does not normally see the version id of an attempt that is being retried.
func (w *Worker) readSettled(ctx context.Context, b bucket.BucketID, from []byte) (page []object.Change,
	more bool, err error) {
	settled, old := map[string]bool{}, w.Env.Wall().Add(-settledAge)
	unsettled := func(c object.Change) bool {
		return c.Provisional && c.At.After(old) && !settled[string(c.Order)]
	}
	page, next, err := w.Objects.Changes(ctx, b, bucket.Notifier, from)
	if err != nil || !slices.ContainsFunc(page, unsettled) {
		return page, next != nil, err
	}
	for _, c := range page {
		settled[string(c.Order)] = true
	}
	if err := w.Env.Sleep(ctx, settleTime); err != nil {
		return nil, false, err
	}
	page, next, err = w.Objects.Changes(ctx, b, bucket.Notifier, from)
	if i := slices.IndexFunc(page, unsettled); i >= 0 {
		return page[:i], true, err
	}
	return page, next != nil, err
}

// drop takes changes without telling the webhook.
func (w *Worker) drop(ctx context.Context, b *bucket.Bucket, page []object.Change, p *progress) error {
	if len(page) == 0 {
		return nil
	}
	if err := w.take(ctx, b, page); err != nil {
		return err
	}
	p.dropped += int64(len(page))
	w.Env.Count("notifications_dropped_total", float64(len(page)))
	w.Env.Warn("changes were dropped, since the webhook of their bucket does not take them", "bucket", b.Name,
		"changes", len(page), "until", page[len(page)-1].At)
	return nil
}

// late counts the changes at the begin of a page that are dropped, if so many wait.
func (w *Worker) late(page []object.Change, waiting int64) int {
	n := int(min(max(waiting-KeptMax, 0), int64(len(page))))
	for limit := w.Env.Wall().Add(-KeptFor); n < len(page) && page[n].At.Before(limit); {
		n++
	}
	return n
}

// tell tells a webhook of a page of changes.
func (w *Worker) tell(ctx context.Context, b *bucket.Bucket, page []object.Change) error {
	if err := w.tasks.Acquire(ctx, 1); err != nil {
		return err
	}
	defer w.tasks.Release(1)
	if err := w.Objects.MarkPublished(ctx, b.ID, bucket.Notifier, page); err != nil {
		return err
	}
	for len(page) > 0 {
		if err := w.job.Wait(ctx); err != nil {
			return err
		}
		body, n, err := message(w.Region, b, page)
		if err == nil && body != nil {
			err = w.post(ctx, b.Notification, body)
		}
		if err == nil {
			err = w.take(ctx, b, page[:n])
		}
		if err != nil {
			return err
		}
		page = page[n:]
	}
	return nil
}

func (w *Worker) take(ctx context.Context, b *bucket.Bucket, page []object.Change) error {
	err := w.Objects.Take(ctx, b.ID, bucket.Notifier, page)
	if err == nil {
		w.job.Add(int64(len(page)))
	}
	return err
}

// post sends a message. Any answer but a status of 2xx is an error.
func (w *Worker) post(ctx context.Context, n *bucket.Notification, body []byte) error {
	ctx, cancel := w.Env.WithTimeout(ctx, postTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, n.URL, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("User-Agent", "granary")
	r.Header.Set(SignatureHeader, sign(n.Secret, body))
	answer, err := w.Outbound.Do(r)
	if e := (*url.Error)(nil); errors.As(err, &e) {
		err = e.Err // the address may have a token
	}
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if _, err := io.Copy(io.Discard, io.LimitReader(answer.Body, answerMax)); err != nil {
		return err
	}
	if answer.StatusCode/100 != 2 {
		return fmt.Errorf("it answers %d %s", answer.StatusCode, http.StatusText(answer.StatusCode))
	}
	return nil
}
