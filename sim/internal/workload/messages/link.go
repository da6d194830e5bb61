package messages

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"granary/core/api/k2v"
	"granary/core/rt"
	"granary/core/rt/outbound"
)

// faultyLink is the HTTP client between a mail server and its node. It injects faults into individual
// requests, because cluster-level faults rarely fall between two steps of a protocol.
type faultyLink struct {
	run  *Workload
	from *server
	to   outbound.Client
	// proxy reaches the same node from outside the cluster, so its requests survive a crash of the server.
	proxy outbound.Client
}

// errLink is the error of a request that a faultyLink has failed.
var errLink = errors.New("the request failed on purpose")

// delayMax bounds the injected delay of a request, and is the mean delay of a slow commit. It exceeds the time that
// servers wait for each other.
const delayMax = 8 * time.Second

// repeatDelayLimits are the bounds of the time after which a proxy repeats a request. The copy races with the
// original, follows the next few requests, or arrives after several checkpoints, while its signature is still valid.
var repeatDelayLimits = []time.Duration{300 * time.Millisecond, 10 * time.Second, 2 * time.Minute}

// requestFault is a fault injected into a single request.
type requestFault int

const (
	none requestFault = iota
	crashBefore
	crashAfter
	loseRequest
	loseResponse
	failEarly // the server gets an error at once, but the request arrives later
	delayRequest
	delayResponse
	refusePoll
	tearPoll
)

// weightedFaults lists the faults that apply to any request, each repeated according to its weight.
var weightedFaults = []requestFault{crashBefore, crashAfter, loseRequest, loseResponse, failEarly, delayResponse,
	delayRequest, delayRequest, delayRequest, delayRequest}

// drawFault returns the fault and the delay for a request. Writes get faults more often, because they have
// lasting effects.
func (l faultyLink) drawFault(r *http.Request) (requestFault, time.Duration) {
	random, rate := l.from.env.Rand("mail link"), l.run.Faults
	if r.Method == http.MethodPut {
		rate *= 4
	}
	// Renumberings are rare, so half of their commits and aborts get a fault.
	isClaim := strings.Contains(r.URL.Path, "/box/") && strings.HasPrefix(r.URL.Query().Get("sort_key"), "m")
	endsClaim := isClaim && (r.Header.Get("If-Match") != "" || r.Header.Get(k2v.CausalityTokenHeader) != "")
	if endsClaim && strings.HasSuffix(r.URL.Query().Get("sort_key"), "r") && rate > 0 {
		rate = 500
	}

	if endsClaim && l.run.SlowCommits && !l.run.healed && random.IntN(3) == 0 {
		return delayRequest, delayMax/2 + time.Duration(random.Int64N(int64(delayMax)))
	}

	switch poll := r.URL.Query().Has("poll_range"); {
	case l.run.healed || rate == 0:
	case random.IntN(1000) < rate:
		return weightedFaults[random.IntN(len(weightedFaults))], time.Duration(random.Int64N(int64(delayMax)))
	case poll && random.IntN(10_000) < rate:
		return refusePoll, 0
	case poll && random.IntN(3) == 0:
		return tearPoll, 0
	}
	return none, 0
}

// maybeRepeat sometimes sends a copy of a request later, as a proxy may, and discards the response.
func (l faultyLink) maybeRepeat(r *http.Request, body []byte) {
	query := r.URL.Query()
	isRead := r.Method == http.MethodGet || query.Has("poll_range") || query.Has("search")
	if l.run.healed || l.run.Repeats == 0 || isRead {
		return
	}
	random := l.from.env.Rand("mail proxy")
	if random.IntN(1000) >= l.run.Repeats {
		return
	}

	limit := repeatDelayLimits[random.IntN(len(repeatDelayLimits))]
	delay := time.Duration(random.Int64N(int64(limit)))
	env := l.run.World.Env
	repeated := r.Clone(env.Background())
	repeated.Body = io.NopCloser(bytes.NewReader(body))
	env.Go("repeated request", func() {
		_ = env.Sleep(l.run.holdRepeats, delay) // Verify ends the wait
		answer, err := l.proxy.Do(repeated)
		env.Sometimes("a request of a mail server was executed again", err == nil && answer.StatusCode < 300)
	})
}

// Do forwards the request to the node, unless a randomly drawn fault delays it, loses it or its response,
// alters a poll response, or crashes the mail server. It may also repeat the request.
func (l faultyLink) Do(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	if err = errors.Join(err, r.Body.Close(), l.from.ctx.Err()); err != nil {
		return nil, err
	}
	send := func(ctx context.Context) (*http.Response, error) {
		sent := r.WithContext(ctx)
		sent.Body = io.NopCloser(bytes.NewReader(body))
		return l.to.Do(sent)
	}
	env := l.from.env
	f, delay := l.drawFault(r)
	env.Sometimes("a mail server crashed at a request", f == crashBefore || f == crashAfter)
	env.Sometimes("a poll of a mail server was refused", f == refusePoll)
	switch f {
	case crashBefore:
		l.from.crash()
		return nil, errLink
	case loseRequest:
		return nil, errLink
	case refusePoll:
		return refusedPollResponse(), nil
	case failEarly:
		env.Go("late request", func() {
			_ = env.Sleep(rt.Forever, delay)
			_, _ = send(env.Background()) // the response is discarded
		})
		return nil, errLink
	case delayRequest:
		_ = env.Sleep(r.Context(), delay) // the request fails if its context has ended
	}
	l.maybeRepeat(r, body)
	answer, err := send(r.Context())
	switch {
	case err != nil || l.run.healed: // a poll may have begun long before the healing
	case f == crashAfter:
		l.from.crash()
	case f == loseResponse:
		err = errLink
	case f == delayResponse:
		err = env.Sleep(r.Context(), delay)
	case f == tearPoll:
		err = l.dropCheckpointPointer(body, answer)
	}
	if err = cmp.Or(err, l.from.ctx.Err()); err != nil {
		return nil, err
	}
	if !l.run.isUpgraded(l.from.node) {
		answer.Header.Del(k2v.FeatureLevelHeader)
	} else if answer.Header.Get(k2v.FeatureLevelHeader) != "" {
		l.from.hasFormat2 = true
	}
	return answer, nil
}
