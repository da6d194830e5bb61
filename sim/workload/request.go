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
	"granary/sim/workload/wire"
)

// idHeader is the metadata header with the id of the value.
const idHeader = "X-Amz-Meta-Granary-Value"

// documentMax limits the size of an answer that is a document, in bytes.
const documentMax = 4 << 20

// ask is a request before it is signed.
type ask struct {
	method, key string
	query       string // canonical
	header      http.Header
	body        func() io.Reader // nil for none
	size        int64
	sum         [32]byte // hash of the body, if it is signed
	signed      string
	expect      bool
}

// answer is what came back.
type answer struct {
	*wire.Response               // nil if there was no answer; otherwise the user must close it
	outcome        check.Outcome // outcome of a write with this answer
	name           string        // for the statistics
	document       []byte        // of an answer that is not content
}

// send sends a request and returns the head of the answer. If Response is nil, only the outcome and name are
// valid.
func (r *runner) send(op *Op, a ask) answer {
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
	for i := range r.c.At {
		env, h, ok := r.c.Serve(r.c.At[(op.Node+i)%len(r.c.At)])
		if !ok {
			continue
		}
		resp, err := client.Do(env, h, req, r.c.Timeout)
		if err != nil {
			return lost(err)
		}
		return answer{Response: resp, name: strconv.Itoa(resp.Status)}
	}
	return answer{outcome: check.Failed, name: "refused"}
}

// lost returns the answer for an error without a response.
func lost(err error) answer {
	var e *wire.Error
	a := answer{name: "reset"}
	if errors.As(err, &e) && !e.Whole {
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

// ask sends a request whose answer is a document or empty, and reads it completely.
func (r *runner) ask(op *Op, a ask) answer {
	ans := r.send(op, a)
	if ans.Response != nil {
		var err error
		ans.document, err = io.ReadAll(io.LimitReader(ans.Body, documentMax))
		ans.Close()
		ans.outcome = meaning(ans.Status, ans.document)
		if err != nil && ans.outcome == check.OK {
			ans.outcome, ans.name = check.Unknown, ans.name+" cut off"
		}
	}
	r.count(op, ans)
	return ans
}

// count adds an answer to the statistics and to the trace hash.
func (r *runner) count(op *Op, a answer) {
	name := string(op.Kind) + " " + a.name
	if a.Response != nil && a.Status >= 400 {
		name += " " + errorCode(a.document)
	}
	r.stats[name]++
	status := 0
	if a.Response != nil {
		status = a.Status
	}
	r.c.Sched.Fold("s3 answer", op.ID, uint64(status), uint64(a.outcome))
}

// meaning returns the outcome of a write with this answer.
func meaning(status int, document []byte) check.Outcome {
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

// errorCode returns the code of an error document, "" if it is not one.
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
func (r *runner) newRequest(a ask) (req wire.Request, payload string) {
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

// text returns an ask with a fixed body.
func (a ask) text(s string) ask {
	a.body = func() io.Reader { return strings.NewReader(s) }
	a.size, a.sum = int64(len(s)), sha256.Sum256([]byte(s))
	return a
}
