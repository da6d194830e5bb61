package s3

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/object"
)

// set sets a header of the answer; name is canonical.
func (c *call) set(name, value string) { c.w.Header()[name] = []string{value} }

// head sends the head of the answer. Length is that of the body, -1 for a status without one.
func (c *call) head(status int, length int64) {
	if length >= 0 {
		c.set("Content-Length", strconv.FormatInt(length, 10))
	}
	if c.atRest && status < 300 {
		c.set(atRestHeader, "AES256")
	}
	c.status = status
	c.cutter.BeginResponse(c.w.Header())
	c.w.WriteHeader(status)
}

// empty answers without a body.
func (c *call) empty(status int) error {
	length := int64(0)
	if status == http.StatusNoContent || status == http.StatusNotModified {
		length = -1
	}
	c.head(status, length)
	return nil
}

// send answers with a document, or with the rest of one.
func (c *call) send(status int, d *doc) error {
	text := d.b
	if c.assured {
		c.status, text = status, text[len(xmlHead):]
	} else {
		c.set("Content-Type", "application/xml")
		c.head(status, int64(len(text)))
	}
	if c.http.Method == http.MethodHead {
		return nil
	}
	n, err := c.w.Write(text)
	c.sent += int64(n)
	if err != nil {
		return errAborted
	}
	return nil
}

// document answers 200 with a document that build appends to a buffer of the free list.
func (c *call) document(build func(*doc)) error {
	d := doc{b: c.h.free.take()}
	defer func() { c.h.free.give(d.b) }()
	build(&d)
	if !c.op.writes { // the answer to a write follows from its document, and must not be refused
		memory := c.h.documents.Answer(c.ctx)
		defer memory.Release()
		if err := memory.Hold(len(d.b)); err != nil {
			return err
		}
	}
	return c.send(http.StatusOK, &d)
}

// clientGone replaces the failure of a request whose client has disconnected. Its status is that of nginx,
// and is only logged.
var clientGone = code{"ClientClosedRequest", 499, "The client closed the connection."}

// fail answers with an error, and logs it. It returns errAborted if the answer has already begun or the
// client has disconnected.
func (c *call) fail(err error) error {
	f := classify(err, c.running && c.op.writes)
	begun := c.status != 0 && !c.assured
	if (begun || f.status >= 500) && rt.Abandoned(c.h.env, c.http.Context()) && !c.cutter.WasCut() {
		f, begun = &failure{code: &clientGone, cause: err}, true
	}
	c.log(f, err, begun)
	c.refusal = f.name
	if begun {
		c.status = f.status
		return errAborted
	}
	if f.status == http.StatusNotModified {
		return c.empty(f.status)
	}
	c.tellMarker(err)
	if f.wait > 0 {
		c.set("Retry-After", strconv.Itoa(f.wait))
	}
	d := doc{b: make([]byte, 0, 1024)}
	c.errorDocument(&d, f)
	return c.send(f.status, &d)
}

// errorDocument builds the document of an error, which has no namespace.
func (c *call) errorDocument(d *doc, f *failure) {
	d.b = append(d.b, xmlHead...)
	d.open("Error")
	d.text("Code", f.name)
	d.text("Message", f.text())
	if len(f.details) == 0 && f.name == "NoSuchKey" {
		d.text("Key", string(c.key))
	} else if len(f.details) == 0 && f.name == "NoSuchBucket" {
		d.text("BucketName", c.bucketName)
	} else if errors.Is(f.cause, object.ErrPrecondition) {
		d.text("Condition", c.failedCondition())
	}
	for _, e := range f.details {
		d.text(e.name, e.value)
	}
	d.text("Resource", c.path)
	d.text("RequestId", c.id)
	d.text("HostId", c.h.host)
	d.close("Error")
}

// log writes the one log line of a failed request: Info for the client's faults, Warn for the server's. What
// is not there, or has not changed, is an answer and no failure.
func (c *call) log(f *failure, err error, cutOff bool) {
	write := c.h.env.Info
	if f.status >= 500 {
		write = c.h.env.Warn
	}
	if f.status == http.StatusNotModified || f.status == http.StatusNotFound {
		return
	}
	write("request failed", "request", c.id, "operation", c.opName, "status", f.status, "code", f.name,
		"bucket", c.bucketName, "key", printable(string(c.key)), "signer", string(c.signer.ID),
		"cut_off", cutOff, "error", logText(err))
}

// logText is an error's text without the parts of a signature.
func logText(err error) string {
	var a *auth.Error
	if errors.As(err, &a) {
		return a.Error()
	}
	return err.Error()
}

// checksums sets the headers of checksums.
func (c *call) checksums(sums []object.Checksum) {
	for _, s := range sums {
		if name := checksumHeader(s.Algo); name != "" {
			c.set(name, s.Value)
			if s.Type != "" {
				c.set("X-Amz-Checksum-Type", s.Type)
			}
		}
	}
}

// checksumHeader returns the canonical header of a checksum algorithm.
func checksumHeader(algo string) string {
	a, err := auth.ParseAlgorithm(algo)
	if err != nil {
		return ""
	}
	return a.Header()
}

// checksumElements adds the elements of checksums.
func (d *doc) checksumElements(sums []object.Checksum) {
	typ := ""
	for _, s := range sums {
		if checksumHeader(s.Algo) != "" {
			d.text("Checksum"+s.Algo, s.Value)
			typ = s.Type
		}
	}
	d.some("ChecksumType", typ)
}

// quoted returns an ETag with its quotes.
func quoted(etag string) string { return `"` + etag + `"` }

// unquoted returns an ETag without quotes, as clients send it either way.
func unquoted(etag string) string { return strings.Trim(strings.TrimSpace(etag), `"`) }

// httpTime formats a time for a header.
func httpTime(t time.Time) string { return t.UTC().Format(http.TimeFormat) }

// itoa formats a number.
func itoa(n int64) string { return strconv.FormatInt(n, 10) }
