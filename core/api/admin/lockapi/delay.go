package lockapi

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"granary/core/api/admin/route"
	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

const (
	// DefaultObjectLockDelay is how long a dangerous admin request, such as removing a node, must wait while
	// any bucket has object lock. It applies if Handler.ObjectLockDelay is zero.
	DefaultObjectLockDelay = 24 * time.Hour
	// usablePeriods is how long a delayed request stays usable after its wait ends, in waiting periods.
	usablePeriods = 7
	// delayedRequestsMax limits the delayed requests in a cluster, and thus the status warnings about them.
	delayedRequestsMax = 32
)

// localHint is the remedy for a request that is not allowed over the network.
const localHint = "run the command on a node's own machine, without --admin"

// Operation identifies a dangerous admin operation, such as removing a node. While any bucket has
// object lock, a token must announce the operation and wait before it can run it.
type Operation struct {
	// Text describes the operation. It completes the phrase "a request to" in warnings.
	Text string
	// Arguments holds the details that text omits. A waiting period covers only a request with the same text
	// and arguments.
	Arguments any
}

func (h *Handler) waitingPeriod() time.Duration {
	return cmp.Or(h.ObjectLockDelay, DefaultObjectLockDelay)
}

// RunProtected runs an operation that adds a node, reduces redundancy or weakens object lock. While any
// bucket has object lock, a token's first such request only starts a waiting period, after which the same
// token can repeat the request once. Requests over the local socket never wait.
//
// The waiting period is consumed only after run succeeds, so that a failure does not cost another period. If
// consuming it fails, RunProtected fails too, and the caller must not reveal the result of run.
func (h *Handler) RunProtected(r route.Request, op Operation, run func() error) error {
	token := route.TokenOf(r.HTTP)
	if token.Name == "" {
		return run()
	}
	locked, err := h.anyBucketHasObjectLock(r)
	if err != nil {
		return err
	}
	if !locked {
		return run()
	}

	// A session would expire before the waiting period ends.
	secret := route.BearerSecret(r.HTTP)
	if _, isSession := h.Auth.Sessions.Find(secret, false); isSession || identity.IsConsoleBearer(secret) {
		return route.NotLocal("a bucket has object lock, so a console session cannot "+op.Text, localHint)
	}

	fingerprint := fmt.Appendf(nil, "%q %d %q %v", token.Name, token.Created.UnixMilli(), op.Text, op.Arguments)
	delayed, err := h.findOrStartWaitingPeriod(r,
		bucket.DelayedRequest{ID: fmt.Sprintf("%x", sha256.Sum256(fingerprint)), Token: token.Name, Operation: op.Text})
	if err != nil {
		return err
	}
	if d := h.describeDelayedRequest(delayed); !d.Ready {
		return &route.Error{
			Status: http.StatusConflict,
			Code:   "waiting_period",
			Message: fmt.Sprintf("a bucket has object lock, so the request %s to %s must wait until %s", d.ID,
				op.Text, h.Diagnosis.DescribeEndOfWait(delayed)),
			Hint: "repeat the request after that time with the same token, or " + localHint,
		}
	}

	// The claim keeps concurrent requests from using the same waiting period twice.
	release, err := h.Buckets.Cluster().ClaimDelayedRequest(r.Ctx, delayed)
	if errors.Is(err, bucket.ErrNoSuchFile) {
		return &route.Error{
			Status:  http.StatusConflict,
			Code:    "waiting_period",
			Message: "the waiting period for the request to " + op.Text + " has been used or cancelled",
			Hint:    "repeat the request to start a new one, or " + localHint,
		}
	}
	if err != nil {
		return err
	}
	defer release()

	if err := run(); err != nil {
		return err
	}
	h.Env.Warn("delayed admin request executed", "token_name", token.Name, "operation", op.Text)
	if err := h.Buckets.Cluster().DeleteDelayedRequest(r.Ctx, delayed.ID); err != nil {
		return fmt.Errorf("%w: the waiting period could not be closed: %w", quorum.ErrUnknown, err)
	}
	return nil
}

// anyBucketHasObjectLock reports whether any bucket has object lock enabled. It fails if the node cannot reach a
// quorum.
func (h *Handler) anyBucketHasObjectLock(r route.Request) (bool, error) {
	if h.Cluster.Status().Layout != nil { // there is no quorum before the first layout
		if err := h.Buckets.AwaitLease(r.Ctx); err != nil {
			return false, err
		}
	}
	found, err := h.Buckets.Search(bucket.SearchQuery{In: bucket.WithObjectLock(), Limit: 1})
	return len(found) > 0, err
}

// findOrStartWaitingPeriod returns the stored delayed request with the ID of d. If there is none, it stores
// d, which starts its waiting period.
func (h *Handler) findOrStartWaitingPeriod(r route.Request, d bucket.DelayedRequest) (bucket.DelayedRequest, error) {
	all, err := h.Buckets.Cluster().DelayedRequests()
	if err != nil {
		return d, err
	}
	if i := slices.IndexFunc(all, func(o bucket.DelayedRequest) bool { return o.ID == d.ID }); i >= 0 {
		return all[i], nil
	}
	if len(all) >= delayedRequestsMax {
		return d, &route.Error{
			Status:  http.StatusTooManyRequests,
			Code:    "too_many_requests",
			Message: fmt.Sprintf("%d requests are already waiting", len(all)),
			Hint:    "cancel some (see granary object-lock status), or " + localHint,
		}
	}

	ready := h.Env.Wall().Add(h.waitingPeriod())
	d.Ready, d.Expires = ready.UnixMilli(), ready.Add(usablePeriods*h.waitingPeriod()).UnixMilli()
	if d.Reading, err = h.Cluster.RetentionEnd(ready); err != nil {
		return d, fmt.Errorf("%w: start of the waiting period: %w", quorum.ErrUnavailable, err)
	}

	h.Env.Warn("admin request delayed because of object lock", "token_name", d.Token, "operation",
		d.Operation, "until", ready)
	return d, h.Buckets.Cluster().PutDelayedRequest(r.Ctx, d)
}

func (h *Handler) describeDelayedRequest(d bucket.DelayedRequest) DelayedRequest {
	return DelayedRequest{
		ID:        d.ShortID(),
		Token:     d.Token,
		Operation: d.Operation,
		NotBefore: time.UnixMilli(d.Ready).UTC(),
		Expires:   time.UnixMilli(d.Expires).UTC(),
		Ready:     h.Env.Wall().UnixMilli() >= d.Ready && h.Cluster.RetentionTime() >= d.Reading,
	}
}
