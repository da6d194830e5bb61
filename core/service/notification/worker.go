// Package notification delivers S3 event notifications to webhooks. Delivery is at least once, and events for
// the same key are delivered in order.
//
// Each bucket is handled by one node: its first replica that is up and holds all acknowledged data. That node
// reads the change feed of each webhook, posts the changes in the S3 event format, and acknowledges them once
// the webhook responds with a 2xx status. If the node stops before that, its successor posts them again.
// While nodes disagree about which of them are up, two may post the same changes. Receivers can detect
// duplicates by each event's sequencer.
//
// Each message has one event, and a few keys are delivered concurrently. A change that fails stays in the feed, and
// holds back only the later changes of its key, until a second scan of the feed has retried it. The held keys are not
// stored: a successor starts at the beginning of the feed, and finds them again.
//
// An empty feed is not polled again until bucketworker.Watcher reports a reason.
//
// Webhooks share no feed, task or concurrency limit, so one that fails or hangs does not delay another.
//
// This package is not public API, and may change at any time.
package notification

import (
	"bytes"
	"cmp"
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
	"granary/core/service/bucketworker"
	"granary/core/store/bucket"
	"granary/core/store/object/changefeed"
)

// JobName is the name of the event notification job.
const JobName = "notifications"

var jobSpec = job.Declare(job.Spec{
	Name: JobName,
	Unit: "changes",
})

const (
	// pollInterval is the interval between polls of the change feeds that may have a backlog. discoverInterval is
	// the minimum interval between scans for buckets that have a webhook.
	pollInterval     = time.Second
	discoverInterval = 5 * time.Second
	// postTimeout is the timeout of one request to a webhook.
	postTimeout = 10 * time.Second
	// deliveriesMax is the number of concurrent messages from a node to one webhook, and concurrentKeys the number of
	// those that belong to one bucket.
	deliveriesMax  = 32
	concurrentKeys = 4
	// batchChangesMax is the number of changes that are sent between two acknowledgements.
	batchChangesMax = 64
	// outageFailuresMin is the number of consecutive failures after which a webhook is presumed to be down.
	outageFailuresMin = 4
	// serialPeriod is how long a webhook gets one key at a time after it could not keep up with several.
	serialPeriod = time.Hour
	// scanTimeMax is the time after which a scan yields to the other one, and the delivery status is updated.
	scanTimeMax = 10 * time.Second
	// pagesPerPoll is the maximum number of pages of changes that a scan reads per poll.
	pagesPerPoll = 16
	// rewindInterval is the minimum interval between rescans of a feed from its start, which find changes
	// that arrived late.
	rewindInterval = time.Minute
	// retryHoldback is how long the event for a new version is held back, in case a retry of the write gives the
	// version another ID. Changes older than retryWindow can no longer be retried and are not held back.
	retryHoldback = time.Second
	retryWindow   = 2 * time.Minute
	// responseMax is how many bytes of a response body are drained so that the connection can be reused.
	responseMax = 4 << 10
)

// deliveryBackoff is the mean delay after consecutive failed deliveries to a webhook.
var deliveryBackoff = rt.Backoff{Min: time.Second, Max: 2 * time.Minute}

// refusalBackoff is the pause after a batch of retries that have all failed again.
var refusalBackoff = rt.Backoff{Min: 5 * time.Second, Max: 2 * time.Minute}

// BacklogAgeMax and BacklogMax limit the age and number of a bucket's undelivered changes for one webhook. The
// oldest changes beyond either limit are dropped.
const (
	BacklogAgeMax = 7 * 24 * time.Hour
	BacklogMax    = 1_000_000
)

// Changes is the part of *changefeed.Feed that the delivery of events needs.
type Changes interface {
	// ListChanges returns a page of a consumer's unacknowledged changes, oldest first.
	ListChanges(ctx context.Context, b bucket.BucketID, c bucket.ChangeConsumers,
		from []byte) (page []changefeed.Change,
		next []byte, err error)
	// AckChanges records that a consumer has processed the given changes.
	AckChanges(context.Context, bucket.BucketID, bucket.ChangeConsumers, []changefeed.Change) error
	// MarkPublished records that the version IDs of provisional changes, which a retry of the write could
	// still replace, are about to be sent.
	MarkPublished(context.Context, bucket.BucketID, bucket.ChangeConsumers, []changefeed.Change) error
	// ChangeBacklog returns the number of a consumer's unacknowledged changes.
	ChangeBacklog(context.Context, bucket.BucketID, bucket.ChangeConsumers) (int64, error)
}

// Buckets is the part of *bucket.Store that provides buckets and their notification settings.
type Buckets interface {
	// BucketsWithFeeds lists the buckets that need a change feed or have one, according to this node's copy.
	BucketsWithFeeds() ([]bucket.Bucket, error)
	// ByName looks up a bucket by its name. Its settings are at most a few seconds old.
	ByName(context.Context, string) (bucket.Bucket, error)
	// WebhookFor looks up a shared webhook on behalf of a bucket.
	WebhookFor(ctx context.Context, bucket, name string) (bucket.Webhook, error)
	// ConsumersOf returns the enabled change feeds of a bucket, according to this node's copy.
	ConsumersOf(bucket.BucketID) (bucket.ChangeConsumers, error)
	// SyncNotificationFeeds makes a bucket's enabled change feeds match its notification rules.
	SyncNotificationFeeds(context.Context, bucket.Bucket) error
}

// Config holds the dependencies of a Worker. All fields are required.
type Config struct {
	Env      rt.Env // its wall clock determines the age of changes
	Changes  Changes
	Buckets  Buckets
	Topology bucketworker.Topology
	Watcher  bucketworker.Watcher
	Endpoint *rpc.Endpoint
	Outbound outbound.Client
	Jobs     *job.Registry
	Region   string // reported as awsRegion in events
	// ConfirmedDate returns a time that is not ahead of the true time, by which old changes are dropped.
	ConfirmedDate func() time.Time
	// IsPaused reports whether events must stay in their feeds for now.
	IsPaused func() bool
}

// Worker delivers the event notifications of the buckets assigned to one node. It is safe for concurrent use.
type Worker struct {
	Config
	job        *job.Job
	group      *rt.Group
	discoverAt time.Duration      // when to scan for webhooks again
	epoch      bucketworker.Epoch // as of the last scan
	// unsynced holds the buckets whose enabled feeds have differed from their rules since the given time.
	unsynced map[bucket.BucketID]time.Duration

	lock     rt.Locker
	hooks    []*webhookState // webhooks assigned to this node
	byBucket map[bucket.BucketID][]*webhookState
	active   []*webhookState // the webhooks that are polled, because they may have a backlog
}

// webhookState is the delivery state of one webhook of one bucket.
type webhookState struct {
	id   bucket.BucketID
	name string // bucket name
	feed bucket.ChangeConsumers
	// label identifies the webhook without its URL, which may contain a token.
	label       string
	slots       *rt.Semaphore // limits concurrent deliveries; shared by all buckets with the same destination
	destination string
	busy        bool
	active      bool          // it is in Worker.active
	signaled    bool          // a change may have arrived since the last poll began
	pollAt      time.Duration // earliest time of the next poll
	backoff     time.Duration // delay after the last failure; 0 after a success
	err         error         // why the last poll failed, unless the webhook itself was the reason
	deliveryProgress
}

// lastError returns the reason why changes are undelivered, or nil.
func (h *webhookState) lastError() error { return cmp.Or(h.err, h.first.err) }

// New returns a node's Worker and registers its job and RPC handler.
func New(c Config) *Worker {
	w := &Worker{Config: c, job: c.Jobs.NewJob(jobSpec), lock: c.Env.NewLock()}
	rpc.Handle(c.Endpoint, methodStatus, w.handleStatus)
	rpc.Handle(c.Endpoint, methodLags, w.handleLags)
	c.Watcher.OnSignal(w.activateBucket)
	return w
}

// activateBucket resumes polling for the webhooks of a bucket.
func (w *Worker) activateBucket(b bucket.BucketID) {
	w.lock.Lock()
	defer w.lock.Unlock()
	for _, h := range w.byBucket[b] {
		h.signaled = true
		if !h.active {
			h.active, w.active = true, append(w.active, h)
		}
	}
}

// Start runs the job in group g.
func (w *Worker) Start(g *rt.Group) {
	w.group = g
	w.job.Start(g, w.startDeliveries)
}

// startDeliveries starts a delivery task for each webhook that is due. If any webhook is failing, it returns
// one such error.
func (w *Worker) startDeliveries(context.Context) (time.Duration, error) {
	if w.Env.Now() >= w.discoverAt {
		if err := w.discoverWebhooks(); err != nil {
			return pollInterval, err
		}
		w.discoverAt = w.Env.Now() + rt.UntilTick(w.Env, discoverInterval)
	}
	if w.IsPaused() {
		return rt.UntilTick(w.Env, pollInterval), nil
	}

	w.lock.Lock()
	defer w.lock.Unlock()
	w.active = slices.DeleteFunc(w.active, func(h *webhookState) bool {
		h.active = h.busy || h.signaled || h.err != nil || !h.drained
		return !h.active
	})

	var failed error
	for _, h := range w.active {
		if err := h.lastError(); err != nil {
			failed = fmt.Errorf("%s of bucket %q: %w", h.label, h.name, err)
		}
		if now := w.Env.Now(); !h.busy && now >= h.pollAt && h.isDue(now, h.signaled) {
			h.busy, h.signaled = true, false
			w.group.Go("notify", func(ctx context.Context) error { w.runDelivery(ctx, h); return nil })
		}
	}
	return rt.UntilTick(w.Env, pollInterval), failed
}

// runDelivery delivers a webhook's backlog, and then records the outcome and schedules the next attempt.
func (w *Worker) runDelivery(ctx context.Context, h *webhookState) {
	p := &poll{Worker: w, hook: h, deliveryProgress: h.deliveryProgress} // no lock needed: only this task modifies it
	err := rt.Guard(w.Env, "notify", func() error { return p.deliverBacklog(ctx) })
	if errors.Is(err, errRulesRemoved) {
		p.deliveryProgress, err = deliveryProgress{dropped: p.dropped}, nil
	}
	w.lock.Lock()
	defer w.lock.Unlock()
	h.busy = false
	h.err = err
	h.deliveryProgress = p.deliveryProgress
	if err == nil {
		h.backoff, h.pollAt = 0, 0
		return
	}
	h.backoff = deliveryBackoff.Next(h.backoff)
	h.pollAt = w.Env.Now() + rt.Jitter(w.Env.Rand("notify"), h.backoff)
}

// readStableChanges returns the next page of changes and whether more follow. A recent change may be
// provisional: a retry of its write would give the version another ID. If the page contains such changes, it
// is reread after retryHoldback and cut before the first provisional change that has appeared since. The
// webhook therefore does not normally see the version ID of an attempt that is being retried.
func (w *Worker) readStableChanges(ctx context.Context, h *webhookState, from []byte) (page []changefeed.Change,
	more bool, err error) {
	settled, old := map[string]bool{}, w.Env.Wall().Add(-retryWindow)
	unsettled := func(c changefeed.Change) bool {
		return c.Provisional && c.At.After(old) && !settled[string(c.Position)]
	}

	page, next, err := w.Changes.ListChanges(ctx, h.id, h.feed, from)
	if err != nil || !slices.ContainsFunc(page, unsettled) {
		return page, next != nil, err
	}

	for _, c := range page {
		settled[string(c.Position)] = true
	}
	if err := w.Env.Sleep(ctx, retryHoldback); err != nil {
		return nil, false, err
	}

	page, next, err = w.Changes.ListChanges(ctx, h.id, h.feed, from)
	if i := slices.IndexFunc(page, unsettled); i >= 0 {
		return page[:i], true, err
	}
	return page, next != nil, err
}

// countChangesToDrop returns how many changes at the start of page must be dropped because they are too old or the
// backlog is too long.
func (w *Worker) countChangesToDrop(page []changefeed.Change, backlog int64) int {
	n := int(min(max(backlog-BacklogMax, 0), int64(len(page))))
	for limit := w.ConfirmedDate().Add(-BacklogAgeMax); n < len(page) && page[n].At.Before(limit); {
		n++
	}
	return n
}

// errRulesRemoved means that a feed no longer belongs to the webhook that it was discovered for.
var errRulesRemoved = errors.New("the webhook has been removed")

// readRules returns the current rules of a webhook, and its URL and secret.
//
// Errors: errRulesRemoved; bucket.ErrNoSuchWebhook.
func (w *Worker) readRules(ctx context.Context, h *webhookState) (rules []bucket.NotificationRule, to bucket.Webhook,
	err error) {
	b, err := w.Buckets.ByName(ctx, h.name)
	if err != nil {
		return nil, to, err
	}
	rules = b.RulesOfFeed(h.feed)
	if b.ID != h.id || len(rules) == 0 || rules[0].Destination() != h.destination {
		return nil, to, errRulesRemoved
	}
	if rules[0].Webhook == "" {
		return rules, bucket.Webhook{URL: rules[0].URL, Secret: rules[0].Secret}, nil
	}
	to, err = w.Buckets.WebhookFor(ctx, h.name, rules[0].Webhook)
	return rules, to, err
}

// statusError is a response of a webhook with a status other than 2xx.
type statusError int

// Error names the status.
func (e statusError) Error() string {
	return fmt.Sprintf("webhook returned status %d %s", int(e), http.StatusText(int(e)))
}

// suggestsOutage reports whether an error from postMessage probably concerns the webhook, and not just one event.
func suggestsOutage(err error) bool {
	switch status, responded := errors.AsType[statusError](err); status {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	default:
		return err != nil && !responded
	}
}

// postMessage sends one signed message to a webhook. Any status other than 2xx is an error.
func (w *Worker) postMessage(ctx context.Context, to bucket.Webhook, body []byte) error {
	ctx, cancel := w.Env.WithTimeout(ctx, postTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, to.URL, bytes.NewReader(body))
	if err != nil {
		return err
	}

	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("User-Agent", "granary")
	r.Header.Set(SignatureHeader, signBody(to.Secret, body))
	resp, err := w.Outbound.Do(r)
	if e := (*url.Error)(nil); errors.As(err, &e) {
		err = e.Err // omit the URL, which may contain a token
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	// The status alone decides. Some receivers send it first, and keep the response open while they work.
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, responseMax))
	if resp.StatusCode/100 != 2 {
		return statusError(resp.StatusCode)
	}
	return nil
}
