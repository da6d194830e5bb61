// Package lights3 is a minimal S3 client for benchmarks. An SDK needs about as much CPU time per small request as
// the store does, which would distort the rates on a machine that runs both.
package lights3

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"net"
	"net/http"
	"time"

	"granary/bench/cluster"
)

// Timeout limits each request, including its response.
const Timeout = 2 * time.Minute

// ErrServer means that the store answered, but could not carry out the request.
var ErrServer = errors.New("server error")

// Conn is a client on one TCP connection. It never retries, and is not safe for concurrent use.
type Conn struct {
	Cluster *cluster.Cluster
	Node    int // index in Cluster.Nodes

	conn   net.Conn // nil before the first request, and after the server has closed it
	reader *bufio.Reader

	day    string    // the date for which signer is valid
	signer hash.Hash // HMAC with the signing key

	scratch  []byte
	response bytes.Buffer
}

// Request is an S3 request. Path and Query must be in the canonical form of Signature Version 4.
type Request struct {
	Method, Path, Query string
	Header              string // further header lines, which are not signed
	Body                []byte
	// Source, if not nil, provides a body of SourceSize bytes instead of Body.
	Source     io.Reader
	SourceSize int64
	// Sink, if not nil, consumes the body of a successful response, which Send then does not return.
	Sink func(io.Reader) error
	// Timeout, if not 0, replaces the constant of that name.
	Timeout time.Duration
}

// Close closes the connection. The next request opens a new one.
func (c *Conn) Close() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// Send makes a request, and returns the body of the response, which is valid until the next request.
func (c *Conn) Send(r Request) (body []byte, err error) {
	if c.conn == nil {
		if c.conn, err = c.Cluster.DialS3(c.Node); err != nil {
			return nil, err
		}
		c.reader = bufio.NewReaderSize(c.conn, 32<<10)
	}
	now := time.Now()
	if err := c.conn.SetDeadline(now.Add(cmp.Or(r.Timeout, Timeout))); err != nil {
		return nil, err
	}
	if _, err := c.conn.Write(c.encodeRequest(r, now)); err != nil {
		return nil, err
	}
	if r.Source != nil {
		// The wrapper hides the connection's ReadFrom, which would use a small buffer.
		buffer := make([]byte, min(r.SourceSize+1, 256<<10))
		if _, err := io.CopyBuffer(struct{ io.Writer }{c.conn}, r.Source, buffer); err != nil {
			return nil, err
		}
	}

	c.response.Reset()
	response, err := http.ReadResponse(c.reader, nil)
	if err == nil && r.Sink != nil && response.StatusCode < 300 {
		err = r.Sink(response.Body)
	} else if err == nil {
		_, err = c.response.ReadFrom(response.Body)
	}
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", r.Method, r.Path, err)
	}
	if response.Close {
		c.Close()
	}
	body = c.response.Bytes()
	switch {
	case response.StatusCode >= 500:
		return nil, fmt.Errorf("%s %s: %w: %s: %.400s", r.Method, r.Path, ErrServer, response.Status, body)
	case response.StatusCode >= 300:
		return nil, fmt.Errorf("%s %s: %s: %.400s", r.Method, r.Path, response.Status, body)
	}
	return body, nil
}

// encodeRequest returns the bytes of a request, signed with Signature Version 4 and an unsigned payload.
func (c *Conn) encodeRequest(r Request, now time.Time) []byte {
	const signed, scope = "host;x-amz-content-sha256;x-amz-date", "/" + cluster.Region + "/s3/aws4_request"
	date, host := now.UTC().Format("20060102T150405Z"), c.Cluster.Nodes[c.Node].S3
	if day := date[:8]; day != c.day {
		c.day, c.signer = day, hmac.New(sha256.New, []byte("AWS4"+c.Cluster.Key.Secret))
		for _, part := range []string{day, cluster.Region, "s3", "aws4_request"} {
			c.signer.Write([]byte(part))
			c.signer = hmac.New(sha256.New, c.signer.Sum(nil))
		}
	}
	b := fmt.Appendf(c.scratch[:0], "%s\n%s\n%s\nhost:%s\nx-amz-content-sha256:UNSIGNED-PAYLOAD\nx-amz-date:%s\n\n"+
		signed+"\nUNSIGNED-PAYLOAD", r.Method, r.Path, r.Query, host, date)
	digest := sha256.Sum256(b)
	c.signer.Reset()
	fmt.Fprintf(c.signer, "AWS4-HMAC-SHA256\n%s\n%s"+scope+"\n%x", date, c.day, digest[:])

	target := r.Path
	if r.Query != "" {
		target += "?" + r.Query
	}
	b = fmt.Appendf(b[:0], "%s %s HTTP/1.1\r\nHost: %s\r\nX-Amz-Content-Sha256: UNSIGNED-PAYLOAD\r\nX-Amz-Date: %s\r\n"+
		"Authorization: AWS4-HMAC-SHA256 Credential=%s/%s"+scope+", SignedHeaders="+signed+", Signature=%x\r\n"+
		"Content-Length: %d\r\n%s\r\n",
		r.Method, target, host, date, c.Cluster.Key.ID, c.day, c.signer.Sum(nil), int64(len(r.Body))+r.SourceSize,
		r.Header)
	c.scratch = append(b, r.Body...)
	return c.scratch
}
