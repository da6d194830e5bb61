package outbound

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"granary/core/rt"
)

// StallTimeout is the usual timeout for WithStallTimeout.
const StallTimeout = 2 * time.Minute

// The buffers of kernels and proxies accept a request body long before the server has received it, and hide its
// progress. Until the response begins, the timeout therefore grows by the time that the bytes sent so far take at
// drainRateMin, up to drainTimeMax.
const (
	drainRateMin = 4 << 10 // bytes per second
	drainTimeMax = 10 * time.Minute
)

// ErrStalled means that a request was canceled because it made no progress. It wraps context.DeadlineExceeded.
var ErrStalled = fmt.Errorf("the server neither accepts nor sends data: %w", context.DeadlineExceeded)

// WithStallTimeout returns a client whose requests fail with ErrStalled once they have waited for the server for
// timeout without transferring a byte. Their total duration is unlimited. The time that the caller takes to produce
// the request body or to consume the response does not count, so it may throttle both.
func WithStallTimeout(env rt.Env, c Client, timeout time.Duration) Client {
	return stallClient{env: env, next: c, timeout: timeout}
}

type stallClient struct {
	env     rt.Env
	next    Client
	timeout time.Duration
}

// Do implements Client.
func (c stallClient) Do(r *http.Request) (resp *http.Response, err error) {
	ctx, cancel := c.env.WithCancel(r.Context())
	w := &watchdog{stallClient: c, cancel: cancel, lock: c.env.NewLock(), progressAt: c.env.Now()}
	rt.NewGroup(c.env, ctx).Go("watch a request", w.cancelOnStall)
	defer func() {
		if resp == nil { // also after a panic
			cancel()
		}
	}()

	r = r.WithContext(ctx)
	if r.Body != nil && r.Body != http.NoBody {
		r.Body = watchedRequestBody{r.Body, w}
	}
	if resp, err = c.next.Do(r); err != nil {
		return nil, w.explainError(err)
	}
	w.recordProgress(func() { w.responded = true })
	resp.Body = watchedResponseBody{resp.Body, w}
	return resp, nil
}

// watchdog tracks the progress of one request.
type watchdog struct {
	stallClient
	cancel context.CancelFunc

	lock       rt.Locker
	progressAt time.Duration
	sent       int64 // bytes of the request body
	producing  bool  // a read of the request body is waiting for the caller
	responded  bool  // the response header has arrived
	receiving  bool  // a read of the response body is waiting for the server
	stalled    bool
}

// recordProgress restarts the timeout, and calls update with the lock held.
func (w *watchdog) recordProgress(update func()) {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.progressAt = w.env.Now()
	update()
}

// cancelOnStall runs until the request has ended or stalled.
func (w *watchdog) cancelOnStall(ctx context.Context) error {
	for left := w.timeout; left > 0 && w.env.Sleep(ctx, min(left, w.timeout)) == nil; {
		left = w.checkProgress()
	}
	w.cancel()
	return nil
}

// checkProgress returns the time that the request has left, and marks it as stalled if there is none.
func (w *watchdog) checkProgress() (left time.Duration) {
	w.lock.Lock()
	defer w.lock.Unlock()
	if !w.receiving && (w.producing || w.responded) {
		return w.timeout
	}
	left = w.progressAt + w.timeout - w.env.Now()
	if !w.responded {
		left += min(time.Duration(w.sent/drainRateMin)*time.Second, drainTimeMax)
	}
	w.stalled = left <= 0
	return left
}

// explainError replaces an error that the watchdog has caused with ErrStalled.
func (w *watchdog) explainError(err error) error {
	w.lock.Lock()
	defer w.lock.Unlock()
	if w.stalled && err != nil && err != io.EOF {
		return ErrStalled
	}
	return err
}

type watchedRequestBody struct {
	io.ReadCloser
	w *watchdog
}

// Read suspends the timeout while it waits for the caller's data.
func (b watchedRequestBody) Read(p []byte) (int, error) {
	b.w.recordProgress(func() { b.w.producing = true })
	n, err := b.ReadCloser.Read(p)
	b.w.recordProgress(func() { b.w.producing, b.w.sent = false, b.w.sent+int64(n) })
	return n, err
}

type watchedResponseBody struct {
	io.ReadCloser
	w *watchdog
}

// readSizeMax limits a read of a response body, because net/http fills the whole buffer within a chunk of the
// chunked encoding.
const readSizeMax = 64 << 10

// Read applies the timeout while it waits for the server's data.
func (b watchedResponseBody) Read(p []byte) (int, error) {
	b.w.recordProgress(func() { b.w.receiving = true })
	n, err := b.ReadCloser.Read(p[:min(len(p), readSizeMax)])
	b.w.recordProgress(func() { b.w.receiving = false })
	return n, b.w.explainError(err)
}

// Close closes the body and stops the watchdog.
func (b watchedResponseBody) Close() error {
	defer b.w.cancel()
	return b.ReadCloser.Close()
}
