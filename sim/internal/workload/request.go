package workload

import (
	"context"
	"crypto/sha256"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"granary/core/s3/auth"
	"granary/sim/check"
	"granary/sim/wire"
)

// idHeader is the user metadata header that stores the ID from which an object's content was generated.
const idHeader = "X-Amz-Meta-Granary-Value"

// responseSizeMax is the maximum size in bytes of a response body that is buffered in memory.
const responseSizeMax = 4 << 20

// request describes an S3 request before it is signed.
type request struct {
	method, key string
	query       string // in canonical form
	header      http.Header
	body        func() io.Reader // nil for none
	size        int64
	sum         [32]byte // hash of the body, if it is signed
	signed      string
	expect      bool
}

// response is the result of a request, including the case that no HTTP response arrived.
type response struct {
	*wire.Response               // nil if there was no response; otherwise the caller must close it
	outcome        check.Outcome // the outcome, if the request was a write
	name           string        // label in ResponseCounts
	xmlBody        []byte        // the body, unless it is object content
}

// sendRequest sends a request and returns once the response headers have arrived. If Response is nil, only
// outcome and name are set.
func (r *runner) sendRequest(op *Op, a request) response {
	if op.Level != "" {
		if a.header == nil {
			a.header = http.Header{}
		}
		a.header.Set("X-Granary-Consistency", string(op.Level))
	}
	req, err := r.client.Sign(r.newRequest(a))
	if err != nil {
		panic(err)
	}
	client := r.client.Client
	client.Link.Silent = r.c.Silent > 0 && r.c.Sched.Rand(fmt.Sprint("silent/", op.ID)).IntN(1000) < r.c.Silent
	for i := range r.c.Reachable {
		env, h, ok := r.c.Serve(r.c.Reachable[(op.Node+i)%len(r.c.Reachable)])
		if !ok {
			continue
		}
		resp, err := client.Do(env, h, req, r.c.Timeout)
		if err != nil {
			return transportErrorResponse(err)
		}
		return response{Response: resp, name: strconv.Itoa(resp.Status)}
	}
	return response{outcome: check.Failed, name: "refused"}
}

// transportErrorResponse converts a transport error into a response without an HTTP status.
func transportErrorResponse(err error) response {
	var e *wire.Error
	a := response{name: "reset"}
	if errors.As(err, &e) && !e.RequestSent {
		a.outcome = check.Failed
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		a.name = "timeout"
	case errors.Is(err, errAbandoned):
		a.name = "abandoned"
	}
	return a
}

// roundTrip sends a request that has an XML or empty response, and reads the response completely.
func (r *runner) roundTrip(op *Op, a request) response {
	ans := r.sendRequest(op, a)
	if ans.Response != nil {
		var err error
		ans.xmlBody, err = io.ReadAll(io.LimitReader(ans.Body, responseSizeMax))
		ans.Close()
		ans.outcome = classifyWriteResponse(ans.Status, ans.xmlBody)
		if err != nil && ans.outcome == check.OK {
			ans.outcome, ans.name = check.Unknown, ans.name+" cut off"
		}
	}
	r.countResponse(op, ans)
	return ans
}

// countResponse adds a response to the statistics and to the trace hash.
func (r *runner) countResponse(op *Op, a response) {
	name := string(op.Kind) + " " + a.name
	if a.Response != nil && a.Status >= 400 {
		name += " " + errorCode(a.xmlBody)
	}
	r.stats[name]++
	status := 0
	if a.Response != nil {
		status = a.Status
	}
	if a.Response == nil || a.Status >= 500 || strings.HasSuffix(a.name, "cut off") {
		r.failures[op.Client] = name
	}
	r.c.Sched.AddToTrace("s3 answer", op.ID, uint64(status), uint64(a.outcome))
}

// classifyWriteResponse classifies the response to a write as acknowledged, failed or unknown.
func classifyWriteResponse(status int, document []byte) check.Outcome {
	code := errorCode(document)
	switch {
	case status < 300 && code == "":
		return check.OK
	case status < 300:
		return check.Unknown
	case status < 500, status == http.StatusServiceUnavailable && code != "OutcomeUnknown" && code != "",
		status == http.StatusNotImplemented:
		return check.Failed
	}
	return check.Unknown
}

// errorCode returns the code of an S3 error response, or "" if the document is not an error.
func errorCode(document []byte) string {
	var x struct {
		XMLName xml.Name
		Code    string
	}
	if xml.Unmarshal(document, &x) != nil || x.XMLName.Local != "Error" {
		return ""
	}
	return x.Code
}

// newRequest returns the unsigned HTTP request for a, and the payload hash to sign it with.
func (r *runner) newRequest(a request) (req wire.Request, payload string) {
	req = wire.Request{Method: a.method, Target: "/" + r.c.Bucket, Header: a.header, Expect: a.expect}
	if a.key != "" {
		req.Target += "/" + auth.EscapePath(a.key)
	}
	if a.query != "" {
		req.Target += "?" + a.query
	}
	if a.body == nil {
		return req, auth.PayloadHash(auth.Hashed, sha256.Sum256(nil))
	}
	req.Body, req.Length = a.body(), a.size
	mode := auth.Hashed
	switch a.signed {
	case "none":
		mode = auth.Unsigned
	case "chunks":
		mode = auth.SignedChunks
	}
	return req, auth.PayloadHash(mode, a.sum)
}

// withTextBody returns the request with s as its body.
func (r request) withTextBody(s string) request {
	r.body = func() io.Reader { return strings.NewReader(s) }
	r.size, r.sum = int64(len(s)), sha256.Sum256([]byte(s))
	return r
}
