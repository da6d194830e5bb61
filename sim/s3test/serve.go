package s3test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"syscall"
	"time"

	"granary/core/store/table"
	"granary/sim/wire"
)

// clientDelayMin is the least one-way latency between a client and a node.
const clientDelayMin = 100 * time.Microsecond

// These imitate the errors of real connections, because SDKs decide by their type and text whether to retry.
var (
	errRefused = &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	errReset   = &net.OpError{Op: "read", Net: "tcp", Err: os.NewSyscallError("read", syscall.ECONNRESET)}
)

// errUnanswered makes a client wait until it gives up, or until the step of its request ends.
var errUnanswered = errors.New("unanswered")

// request is the simulation's copy of a client's request.
type request struct {
	*http.Request // without its body
	body          []byte

	isCalm bool   // the request is exempt from faults
	trial  *trial // the step of a sweep during which it has arrived; nil if there is none, or if it is calm
}

// response is a node's response, as far as it reaches the client.
type response struct {
	status      int
	header      http.Header // with the names as the node has spelled them
	length      int64       // the announced length of the body; -1 if unknown
	body        []byte
	isTruncated bool
}

// serve executes a request in a task of the simulation, injects its faults, and records it in the history.
func (s *simulation) serve(from *client, r *request) (*response, error) {
	node, name := from.node, "client"
	if node == calmNode {
		node, name = AnyNode, "calm client"
		r.isCalm = true
		s.calmRequests++
		defer func() { s.calmRequests-- }()
		s.endRandomFault()
		s.awaitRecovery()
	} else {
		r.trial = s.trial
	}
	if node == AnyNode {
		node = s.pickNode()
	}
	e := s.record("%s %d, node %d: %s", name, from.id, node, r.describe())
	s.history.setOutcome(e, "no response yet")
	if s.calmRequests == 0 { // the fault would hit them too, whichever request has caused it
		s.drawNodeFault(node)
	}
	if r.trial != nil && r.isWrite() {
		r.trial.openWrites++
		defer func() { r.trial.openWrites-- }()
	}

	isThrottled := false
	if !s.Machines[node].Down() {
		_, isThrottled = s.takeFault(slowDown, s.probabilities.SlowDown, r)
	}
	if r.trial != nil && r.trial.unanswered == r {
		s.history.setOutcome(e, "FAULT: never answered")
		return nil, errUnanswered
	}
	resp, err := s.exchange(node, r, isThrottled)
	elapsed := (s.Sched.Now() - e.at).Round(time.Millisecond)
	if err != nil {
		s.history.setOutcome(e, fmt.Sprintf("%v (%v)", err, elapsed))
		return nil, err
	}

	outcome := fmt.Sprintf("%s (%v)", resp.describe(), elapsed)
	fault := ""
	switch {
	case isThrottled:
		fault = "throttled"
	case resp.status < http.StatusMultipleChoices:
		resp, fault, err = s.disturbResponse(r, resp)
	}
	if fault != "" {
		outcome += ", FAULT: " + fault
	}
	s.history.setOutcome(e, outcome)
	return resp, err
}

// disturbResponse returns what the client gets of a successful response, and a description of the fault, if any.
func (s *simulation) disturbResponse(r *request, resp *response) (received *response, fault string, err error) {
	if r.isWrite() {
		switch loss, isLost := s.takeFault(lostResponse, s.probabilities.LostResponse, r); {
		case !isLost:
		case loss == ConnectionReset:
			return nil, "response lost (connection reset)", errReset
		case loss == ConnectionClosed:
			return nil, "response lost (connection closed)", io.EOF
		default:
			return newUnavailableResponse(r), "response lost (503 instead)", nil
		}
	}
	if r.Method == http.MethodGet && len(resp.body) > 0 {
		if _, isBroken := s.takeFault(brokenDownload, s.probabilities.BrokenDownload, r); isBroken {
			resp.body = resp.body[:len(resp.body)/2]
			resp.isTruncated = true
			fault = fmt.Sprintf("download broken after %d bytes", len(resp.body))
		}
	}
	return resp, fault, nil
}

// pickNode returns a random node that is ready, or any node if none is.
func (s *simulation) pickNode() int {
	order := s.random.Perm(len(s.Machines))
	for _, node := range order {
		if s.Machines[node].HoldsLease() {
			return node
		}
	}
	return order[0]
}

// exchange sends a request to a node, and reads the whole response.
func (s *simulation) exchange(node int, r *request, isThrottled bool) (*response, error) {
	link := wire.Link{Delay: s.drawDuration(clientDelayMin, 2*clientDelayMin), Window: 1 << 20}
	env, handler, isUp := s.ServeS3(node)
	switch {
	case !isUp:
		s.sleep(2 * link.Delay)
		return nil, errRefused
	case isThrottled:
		handler = http.HandlerFunc(sendSlowDown)
	case isK2V(r.Request):
		_, handler, _ = s.ServeK2V(node)
	}

	var sentHeader http.Header
	keepHeader := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sentHeader = w.Header()
		r.RemoteAddr = "127.0.0.1:49152" // SSE-C needs TLS or loopback
		handler.ServeHTTP(w, r)
	})
	connection := wire.Client{Sched: s.Sched, Env: s.Env, Link: link}
	received, err := connection.Do(env, keepHeader, s.newWireRequest(r), table.RequestMax)
	if err != nil {
		return nil, errReset
	}
	defer received.Close()

	// Package wire canonicalizes the names, but boto3 shows those of metadata to the application as they were sent.
	header := received.Header
	for name := range sentHeader {
		if canonical := http.CanonicalHeaderKey(name); canonical != name && header[canonical] != nil {
			header[name] = header[canonical]
			delete(header, canonical)
		}
	}
	header.Set("Date", s.Env.Wall().Format(http.TimeFormat))

	body, err := io.ReadAll(received.Body)
	return &response{
		status:      received.Status,
		header:      header,
		length:      received.Length,
		body:        body,
		isTruncated: err != nil,
	}, nil
}

// newWireRequest returns the request that the node receives, to which it applies the cluster's options.
func (s *simulation) newWireRequest(r *request) wire.Request {
	const consistencyHeader, invocationHeader = "X-Granary-Consistency", "Amz-Sdk-Invocation-Id"
	header := r.Header.Clone()

	// Unlike a bucket's setting, the header also covers the buckets that the application creates.
	if header.Get(consistencyHeader) == "" {
		header.Set(consistencyHeader, s.options.Consistency)
	}

	// Most SDKs sign the invocation ID, so it can be neither removed nor replaced. However, a signature ignores
	// trailing whitespace, whereas a node compares IDs byte for byte. Random whitespace makes each attempt unique.
	if id := header.Get(invocationHeader); id != "" && s.options.IgnoreInvocationID {
		padding := strings.NewReplacer("0", " ", "1", "\t").Replace(fmt.Sprintf("%b", s.random.Uint64()))
		header.Set(invocationHeader, id+padding)
	}

	sent := wire.Request{
		Method: r.Method,
		Target: r.URL.RequestURI(),
		Host:   r.Host,
		Header: header,
		Length: r.ContentLength,
	}
	if len(r.body) > 0 || r.Method == http.MethodPut || r.Method == http.MethodPost {
		sent.Body = bytes.NewReader(r.body)
	}
	return sent
}

func (r *request) isWrite() bool {
	if r.Method == http.MethodPost {
		query := r.URL.Query()
		isK2VRead := isK2V(r.Request) && (query.Has("search") || query.Has("poll_range"))
		return !isK2VRead
	}
	return r.Method == http.MethodPut || r.Method == http.MethodDelete
}

func isK2V(r *http.Request) bool {
	const scope = "/k2v/aws4_request"
	return strings.Contains(r.Header.Get("Authorization"), scope) ||
		strings.HasSuffix(r.URL.Query().Get("X-Amz-Credential"), scope)
}

// formatError returns an error document of the API that r addresses.
func formatError(r *http.Request, code, message string) (contentType string, body []byte) {
	if isK2V(r) {
		return "application/json", fmt.Appendf(nil, `{"code":%q,"message":%q}`, code, message)
	}
	return "application/xml", fmt.Appendf(nil, "<Error><Code>%s</Code><Message>%s</Message></Error>", code, message)
}

func sendSlowDown(w http.ResponseWriter, r *http.Request) {
	contentType, body := formatError(r, "SlowDown", "Please reduce your request rate.")
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(http.StatusServiceUnavailable)
	w.Write(body)
}

func newUnavailableResponse(r *request) *response {
	contentType, body := formatError(r.Request, "ServiceUnavailable", "Service is unable to handle request.")
	return &response{
		status: http.StatusServiceUnavailable,
		header: http.Header{"Content-Type": {contentType}, "Content-Length": {fmt.Sprint(len(body))}},
		length: int64(len(body)),
		body:   body,
	}
}

// hostBucket returns "/BUCKET" if the request names its bucket in the host, and otherwise "".
func (r *request) hostBucket() string {
	host, _, _ := strings.Cut(r.Host, ":")
	if bucket, ok := strings.CutSuffix(host, "."+Host); ok {
		return "/" + bucket
	}
	return ""
}

// describe returns the parts of a request that appear in the history.
func (r *request) describe() string {
	text := r.Method + " " + r.hostBucket() + r.URL.RequestURI()
	for _, name := range []string{"If-Match", "If-None-Match"} {
		if etag := r.Header.Get(name); etag != "" {
			text += " " + name + " " + shortenETag(etag)
		}
	}
	for _, name := range []string{"Range", "X-Amz-Copy-Source"} {
		if value := r.Header.Get(name); value != "" {
			text += " " + name + " " + value
		}
	}
	return text
}

// errorCode finds the code in an error response of S3 or K2V.
var errorCode = regexp.MustCompile(`(?:<Code>|"code": ?")(\w+)`)

// describe returns the parts of a response that appear in the history.
func (r *response) describe() string {
	text := fmt.Sprint(r.status)
	if r.status >= http.StatusBadRequest {
		if match := errorCode.FindSubmatch(r.body); match != nil {
			text += " " + string(match[1])
		}
	}
	if etag := normalizeHeader(r.header).Get("ETag"); etag != "" {
		text += " ETag " + shortenETag(etag)
	}
	if r.isTruncated {
		text += fmt.Sprintf(", connection closed after %d bytes", len(r.body))
	}
	return text
}

func shortenETag(etag string) string { return fmt.Sprintf("%.6s", strings.Trim(etag, `"`)) }
