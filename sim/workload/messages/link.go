package messages

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"granary/core/rt"
	"granary/core/rt/outbound"
)

// link is the way from a mail server to its node. Faults of the cluster seldom fall between two steps of a
// protocol. So the link adds faults to single requests.
type link struct {
	run  *Run
	from *server
	to   outbound.Client
}

// errLink is the error of a request that a link has failed.
var errLink = errors.New("the request failed on purpose")

// delayMax bounds the delay of a request. It is more than servers wait for each other.
const delayMax = 8 * time.Second

// fault is what happens to a request.
type fault int

const (
	none fault = iota
	crashBefore
	crashAfter
	loseRequest
	loseAnswer
	failEarly // the server gets an error at once, but the request arrives later
	delayRequest
	delayAnswer
	refusePoll
	tearPoll
)

// faults are those of all requests, each as often as its weight says.
var faults = []fault{crashBefore, crashAfter, loseRequest, loseAnswer, failEarly, delayAnswer,
	delayRequest, delayRequest, delayRequest, delayRequest}

// draw returns the fault of a request, and a delay. Writes have more faults, since they leave traces.
func (l link) draw(r *http.Request) (fault, time.Duration) {
	random, rate := l.from.env.Rand("mail link"), l.run.Faults
	if r.Method == http.MethodPut {
		rate *= 4
	}
	switch poll := r.URL.Query().Has("poll_range"); {
	case l.run.healed || rate == 0:
	case random.IntN(1000) < rate:
		return faults[random.IntN(len(faults))], time.Duration(random.Int64N(int64(delayMax)))
	case poll && random.IntN(10_000) < rate:
		return refusePoll, 0
	case poll && random.IntN(3) == 0:
		return tearPoll, 0
	}
	return none, 0
}

// Do implements client.Doer and outbound.Client.
func (l link) Do(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	if err = errors.Join(err, r.Body.Close(), l.from.life.Err()); err != nil {
		return nil, err
	}
	send := func(ctx context.Context) (*http.Response, error) {
		sent := r.WithContext(ctx)
		sent.Body = io.NopCloser(bytes.NewReader(body))
		return l.to.Do(sent)
	}
	env := l.from.env
	f, delay := l.draw(r)
	env.Sometimes("a mail server crashed at a request", f == crashBefore || f == crashAfter)
	env.Sometimes("a poll of a mail server was refused", f == refusePoll)
	switch f {
	case crashBefore:
		l.from.crash()
		return nil, errLink
	case loseRequest:
		return nil, errLink
	case refusePoll:
		return refusedPoll(), nil
	case failEarly:
		env.Go("late request", func() {
			_ = env.Sleep(rt.Forever, delay)
			_, _ = send(env.Background()) // nobody waits for the answer
		})
		return nil, errLink
	case delayRequest:
		_ = env.Sleep(r.Context(), delay) // the request fails if its context has ended
	}
	answer, err := send(r.Context())
	switch {
	case err != nil || l.run.healed: // a poll may have begun long before the healing
	case f == crashAfter:
		l.from.crash()
	case f == loseAnswer:
		err = errLink
	case f == delayAnswer:
		err = env.Sleep(r.Context(), delay)
	case f == tearPoll:
		err = l.tear(body, answer)
	}
	if err = cmp.Or(err, l.from.life.Err()); err != nil {
		return nil, err
	}
	return answer, nil
}
