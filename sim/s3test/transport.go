package s3test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// Transport returns the connection of a new client to a node, or to [AnyNode]. It receives all requests, whatever their
// scheme and host. Those that are signed for the service "k2v" go to the K2V API, and all others to S3.
//
// The history numbers the clients from 1, in the order of these calls. Simultaneous requests are ordered by client, so
// for an exact replay, create a transport for each goroutine before you start it.
func (c *Cluster) Transport(node int) http.RoundTripper {
	c.checkEndpoint(node)
	return c.newClient(node)
}

// URL returns the address of a node or of [AnyNode], in the form http://127.0.0.1:PORT. The first call for a node
// starts to listen there. The address serves S3 and K2V like [Cluster.Transport]. It refuses connections while its node
// is crashed, or while all nodes are in the case of AnyNode, and resets the open ones when they are next used.
//
// It panics in a bubble, whose clock a real socket would stop, after [Cluster.Close], and if it cannot listen.
func (c *Cluster) URL(node int) string {
	c.checkEndpoint(node)
	return c.listen(node)
}

// CalmTransport is like Transport(AnyNode), for the set-up and the final check of a test. Its requests cause and suffer
// no faults, and a sweep does not count them. Each first ends the random fault of a node, if there is one, and waits
// for the recovery. No other begins until it has been answered. Scripted faults of nodes remain.
func (c *Cluster) CalmTransport() http.RoundTripper { return c.newClient(calmNode) }

// CalmURL is the loopback address of a [Cluster.CalmTransport]. It panics like [Cluster.URL].
func (c *Cluster) CalmURL() string { return c.listen(calmNode) }

func (c *Cluster) checkEndpoint(node int) {
	if node != AnyNode {
		c.checkNode(node)
	}
}

func (c *Cluster) listen(node int) string {
	if currentBubble() != "" {
		panic("s3test: URL cannot be used in a synctest bubble; use Transport, or call New outside a bubble")
	}
	address, err := c.sim.listeners.open(node, func() http.Handler { return c.newClient(node) })
	if err != nil {
		panic(err)
	}
	c.control("listen", func() {}) // wakes the driver, which must end a random crash that has already begun
	return "http://" + address
}

// client passes the requests of a transport or a listener to the simulation.
type client struct {
	cluster *Cluster
	id      int64
	node    int // may also be AnyNode or calmNode
}

func (c *Cluster) newClient(node int) *client {
	return &client{cluster: c, id: c.clients.Add(1), node: node}
}

// RoundTrip implements http.RoundTripper.
func (c *client) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := c.send(r)
	if err != nil {
		return nil, err
	}
	return &http.Response{
		Status:        fmt.Sprint(resp.status, " ", http.StatusText(resp.status)),
		StatusCode:    resp.status,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        normalizeHeader(resp.header),
		ContentLength: resp.length,
		Body:          io.NopCloser(&responseBody{r.Context(), bytes.NewReader(resp.body), resp.isTruncated}),
		Request:       r,
	}, nil
}

// ServeHTTP implements http.Handler.
func (c *client) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	resp, err := c.send(r)
	if err != nil {
		breakConnection(w, errors.Is(err, io.EOF))
		return
	}
	maps.Copy(w.Header(), resp.header)
	w.WriteHeader(resp.status)
	w.Write(resp.body) // fails only if the client is gone
	if resp.isTruncated {
		http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}
}

func (c *client) send(original *http.Request) (*response, error) {
	ctx := original.Context()
	r, err := copyRequest(original)
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if err != nil {
		return nil, err
	}

	sim, driver := c.cluster.sim, c.cluster.driver
	description := r.describe()
	sortKey := fmt.Sprintf("client %d %s %x", c.id, description, crc32.ChecksumIEEE(r.body))
	var resp *response
	var connectionErr error
	err = driver.do(ctx, sortKey, func() { resp, connectionErr = sim.serve(c, r) })
	if err == nil && connectionErr == errUnanswered {
		select {
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-r.trial.ended:
			connectionErr = errReset
		}
	}
	if err != nil {
		sim.history.add(&event{
			at:      driver.now(),
			text:    fmt.Sprintf("client %d stops waiting for %s: %v", c.id, description, err),
			sortKey: sortKey,
		})
		return nil, err
	}
	return resp, connectionErr
}

// copyRequest consumes the body of a request, and returns a copy that shares no memory with it. The simulation must
// never wait for the application, and may still use the copy after the client has given up.
func copyRequest(original *http.Request) (*request, error) {
	body, err := readBody(original)
	if err != nil {
		return nil, err
	}
	if n := original.ContentLength; n > 0 && n != int64(len(body)) {
		return nil, fmt.Errorf("s3test: ContentLength is %d, but the body has %d bytes", n, len(body))
	}
	target, err := url.ParseRequestURI(cmp.Or(original.RequestURI, original.URL.RequestURI()))
	if err != nil {
		return nil, fmt.Errorf("s3test: %w", err)
	}
	head := &http.Request{
		Method:        cmp.Or(original.Method, http.MethodGet),
		URL:           target,
		Host:          cmp.Or(original.Host, original.URL.Host),
		Header:        normalizeHeader(original.Header),
		ContentLength: original.ContentLength,
		Body:          http.NoBody,
	}
	if head.ContentLength == 0 && len(body) > 0 {
		head.ContentLength = -1 // net/http sends a body of unknown length in chunks
	}
	return &request{Request: head, body: body}, nil
}

// readBody reads and closes the body of r. The end of r's context closes it early, which interrupts a stalled pipe.
func readBody(r *http.Request) ([]byte, error) {
	body := r.Body
	if body == nil {
		return nil, nil
	}
	stop := context.AfterFunc(r.Context(), func() { body.Close() })
	data, err := io.ReadAll(body)
	if stop() {
		body.Close()
	}
	return data, err
}

// normalizeHeader returns a copy of h as net/http would receive it, with canonical names and trimmed values.
func normalizeHeader(h http.Header) http.Header {
	received := make(http.Header, len(h))
	for _, name := range slices.Sorted(maps.Keys(h)) {
		for _, value := range h[name] {
			received.Add(name, strings.Trim(value, " \t"))
		}
	}
	return received
}

// responseBody is a buffered body that fails as the body of a real connection does.
type responseBody struct {
	ctx         context.Context
	data        *bytes.Reader
	isTruncated bool
}

// Read implements io.Reader.
func (b *responseBody) Read(p []byte) (int, error) {
	switch {
	case b.data.Len() > 0 && b.ctx.Err() != nil:
		return 0, context.Cause(b.ctx)
	case b.data.Len() == 0 && b.isTruncated:
		return 0, io.ErrUnexpectedEOF
	}
	return b.data.Read(p)
}
