package model

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"granary/bench/cluster"
	"granary/core/s3/auth"
	"granary/sim/check"
	"granary/sim/model/driver"
)

// requestTimeout is the time after which a client abandons a request.
const requestTimeout = time.Minute

// clients implements driver.Cluster for real nodes, in real time.
type clients struct {
	nodes     []*cluster.Node
	transport *http.Transport
	start     time.Time
	// turn is held by the task that is running, and released whenever it waits.
	turn sync.Mutex
}

// withClients runs f as the first task of new clients, whose run starts now. Until it returns, a webhook at the given
// URL records events in the log.
func withClients(target *cluster.Cluster, log check.EventLog, f func(c driver.Cluster, webhookURL string)) {
	c := &clients{
		nodes:     target.Nodes,
		start:     time.Now(),
		transport: &http.Transport{MaxIdleConnsPerHost: 8, DisableCompression: true},
	}
	defer c.transport.CloseIdleConnections()
	webhook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.turn.Lock()
		defer c.turn.Unlock()
		if err := log.Record(r.Body); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	defer webhook.Close()

	c.turn.Lock()
	defer c.turn.Unlock()
	f(c, webhook.URL)
}

// Nodes implements driver.Cluster.
func (c *clients) Nodes() int { return len(c.nodes) }

// Now implements driver.Cluster.
func (c *clients) Now() (elapsed time.Duration, start time.Time) { return time.Since(c.start), c.start }

// Sleep implements driver.Cluster.
func (c *clients) Sleep(d time.Duration) {
	c.turn.Unlock()
	defer c.turn.Lock()
	time.Sleep(d)
}

// Go implements driver.Cluster.
func (c *clients) Go(f func()) (wait func()) {
	var task sync.WaitGroup
	task.Go(func() {
		c.turn.Lock()
		defer c.turn.Unlock()
		f()
	})
	return func() {
		c.turn.Unlock()
		defer c.turn.Lock()
		task.Wait()
	}
}

// Send implements driver.Cluster.
func (c *clients) Send(m driver.Message) (driver.Reply, error) {
	c.turn.Unlock()
	defer c.turn.Lock()
	timeout := requestTimeout + m.Stall + m.Wait
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	req, err := c.newRequest(ctx, m)
	if err != nil {
		return driver.Reply{}, errors.Join(driver.ErrNotSent, err)
	}

	send := c.transport.RoundTrip
	if m.API == driver.Admin {
		send = c.nodes[m.Node].AdminClient(timeout).Send
	}
	resp, err := send(req)
	if failure, ok := errors.AsType[*net.OpError](err); ok && failure.Op == "dial" {
		err = errors.Join(driver.ErrNotSent, err)
	}
	if err != nil {
		return driver.Reply{}, err
	}
	defer resp.Body.Close()
	if len(m.Body) == 0 {
		time.Sleep(m.Stall)
	}
	body, err := io.ReadAll(resp.Body)
	return driver.Reply{Status: resp.StatusCode, Header: resp.Header, Body: body}, err
}

// newRequest returns the signed request for a message. The admin client replaces its host.
func (c *clients) newRequest(ctx context.Context, m driver.Message) (*http.Request, error) {
	host := c.nodes[m.Node].S3
	if m.API == driver.K2V {
		host = c.nodes[m.Node].K2V
	}
	var body io.Reader
	if n := len(m.Body); n > 0 {
		body = io.MultiReader(bytes.NewReader(m.Body[:n-1]), stall(m.Stall), bytes.NewReader(m.Body[n-1:]))
	}
	req, err := http.NewRequestWithContext(ctx, m.Method, "http://"+host+m.Target, body)
	if err != nil {
		return nil, err
	}
	req.ContentLength = int64(len(m.Body))
	maps.Copy(req.Header, m.Header)
	if m.Key.ID == "" {
		return req, nil
	}

	signer := auth.Signer{
		Key:       auth.KeyID(m.Key.ID),
		Secret:    auth.Secret(m.Key.Secret),
		Region:    driver.Region,
		Service:   string(m.API),
		PathTwice: m.API == driver.K2V,
	}
	signable := &auth.Request{
		Method:        m.Method,
		Path:          req.URL.EscapedPath(),
		Query:         req.URL.RawQuery,
		Host:          host,
		Header:        req.Header,
		ContentLength: req.ContentLength,
	}
	_, err = signer.Sign(signable, time.Now(), auth.PayloadHash(auth.Unsigned, [32]byte{}))
	return req, err
}

// stall is an empty reader that takes some time.
type stall time.Duration

// Read implements io.Reader.
func (s stall) Read([]byte) (int, error) {
	time.Sleep(time.Duration(s))
	return 0, io.EOF
}
