package messages

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"granary/core/mail"
	"granary/core/outbound"
	"granary/core/rt"
	"granary/sim/sched"
)

// server is one run of a node's mail server. It ends with the node, or crashes alone at a request.
type server struct {
	*mail.Store
	env   *sched.Env
	life  context.Context // ends with the server
	crash func()
}

// server returns the mail server of a node, and starts it if necessary. It is nil if the node is down.
func (r *Run) server(node int) *server {
	node %= len(r.servers)
	if r.World.Machines[node].Down() {
		return nil
	}
	if s := r.servers[node]; s == nil || s.life.Err() != nil {
		r.servers[node] = r.start(node)
	}
	return r.servers[node]
}

// start starts a mail server that knows nothing yet.
func (r *Run) start(node int) *server {
	s := &server{env: r.World.Machines[node].Env}
	s.life, s.crash = s.env.WithCancel(s.env.Background())
	c := r.World.MailConfig(s.env, node, r.key)
	c.K2V.HTTP, c.S3.HTTP = link{r, s, c.K2V.HTTP}, link{r, s, c.S3.HTTP}
	s.Store = mail.New(s.env, c)
	s.env.Go("mail", func() {
		if err := s.Run(s.life); s.life.Err() == nil {
			r.World.Sched.Fail(errors.Join(errors.New("a mail server has ended"), err))
		}
	})
	return s
}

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

// The faults of a request.
const (
	crashBefore = iota
	crashAfter
	loseRequest
	loseAnswer
	failEarly // the server gets an error at once, but the request arrives later
	delayAnswer
	delayRequest // and all numbers up to faultKinds
	faultKinds   = delayRequest + 4
	noFault      = faultKinds
)

// draw returns the fault of a request, and a delay. Writes have more faults, since they leave traces.
func (l link) draw(r *http.Request) (fault int, delay time.Duration) {
	random, rate := l.from.env.Rand("mail link"), l.run.Faults
	if r.Method == http.MethodPut {
		rate *= 4
	}
	if l.run.healed || random.IntN(1000) >= rate {
		return noFault, 0
	}
	return min(random.IntN(faultKinds), delayRequest), time.Duration(random.Int64N(int64(delayMax)))
}

// Do implements client.Doer and outbound.Client.
func (l link) Do(r *http.Request) (answer *http.Response, err error) {
	if r, err = buffered(r); err != nil {
		return nil, err
	}
	env := l.from.env
	fault, delay := l.draw(r)
	env.Sometimes("a mail server crashed at a request", fault == crashBefore || fault == crashAfter)
	switch fault {
	case crashBefore:
		l.from.crash()
	case loseRequest:
		return nil, errLink
	case failEarly:
		env.Go("late request", func() {
			_ = env.Sleep(rt.Forever, delay)
			_, _ = l.to.Do(r.WithContext(env.Background())) // nobody waits for the answer
		})
		return nil, errLink
	case delayRequest:
		_ = env.Sleep(r.Context(), delay) // the request fails if its context has ended
	}
	if err = l.from.life.Err(); err == nil {
		answer, err = l.to.Do(r)
	}
	switch fault {
	case crashAfter:
		l.from.crash()
	case loseAnswer:
		return nil, errLink
	case delayAnswer:
		err = cmp.Or(err, env.Sleep(r.Context(), delay))
	}
	if err = cmp.Or(err, l.from.life.Err()); err != nil {
		return nil, err
	}
	return answer, nil
}

// buffered returns a request that needs nothing of its sender any more.
func buffered(r *http.Request) (*http.Request, error) {
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if r = r.WithContext(r.Context()); len(body) > 0 {
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	return r, err
}
