package wire

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"granary/core/s3/auth"
	"granary/sim/sched"
)

// chunkSize is the size of a signed chunk, in bytes.
const chunkSize = 64 << 10

// S3Client sends signed S3 requests to simulated nodes. It holds no state, so it may be copied, and used by
// many tasks of its Env.
type S3Client struct {
	Client Client
	// Serve returns a node's S3 handler and the Env that it runs in. ok is false while the node is offline.
	Serve   func(node int) (env *sched.Env, handler http.Handler, ok bool)
	Signer  auth.Signer
	Host    string
	Timeout time.Duration // for each request, including reading the response
}

// Sign returns req with a host and a signature. req.Header may be nil; otherwise it is modified. req.Length
// must be the exact length of the body, or 0 without one. payload is a result of [auth.PayloadHash]; if it
// announces signed chunks, the returned request encodes its body accordingly.
//
// Errors: auth.ErrMalformedURI.
func (c S3Client) Sign(req Request, payload string) (Request, error) {
	req.Host = c.Host
	if req.Header == nil {
		req.Header = http.Header{}
	}
	if payload == auth.PayloadHash(auth.SignedChunks, [32]byte{}) {
		req.Header.Set("X-Amz-Decoded-Content-Length", strconv.FormatInt(req.Length, 10))
		req.Header.Set("Content-Encoding", "aws-chunked")
		req.Length = -1
	}
	path, query, _ := strings.Cut(req.Target, "?")
	signable := &auth.Request{
		Method:        req.Method,
		Path:          path,
		Query:         query,
		Host:          req.Host,
		Header:        req.Header,
		ContentLength: req.Length,
	}
	chunkSigner, err := c.Signer.Sign(signable, c.Client.Env.Wall(), payload)
	if chunkSigner != nil {
		req.Body = &chunkEncoder{src: req.Body, signer: chunkSigner, buf: make([]byte, chunkSize)}
	}
	return req, err
}

// Do signs a request, except for its body, and sends it to a node like [Client.Do].
//
// Errors: the node is offline, auth.ErrMalformedURI, *Error.
func (c S3Client) Do(node int, req Request) (*Response, error) {
	env, handler, ok := c.Serve(node)
	if !ok {
		return nil, fmt.Errorf("wire: node %d is offline", node)
	}
	req, err := c.Sign(req, auth.PayloadHash(auth.Unsigned, [32]byte{}))
	if err != nil {
		return nil, err
	}
	return c.Client.Do(env, handler, req, c.Timeout)
}

// Fetch calls Do and reads the whole response. The returned Response is already closed. An HTTP error status
// is not an error.
func (c S3Client) Fetch(node int, req Request) (resp *Response, body []byte, err error) {
	if resp, err = c.Do(node, req); err != nil {
		return nil, nil, err
	}
	defer resp.Close()
	body, err = io.ReadAll(resp.Body)
	return resp, body, err
}

// chunkEncoder encodes a request body as signed aws-chunked content.
type chunkEncoder struct {
	src    io.Reader
	signer *auth.ChunkSigner
	buf    []byte
	out    bytes.Buffer
	ended  bool
}

// Read implements io.Reader.
func (c *chunkEncoder) Read(p []byte) (int, error) {
	for c.out.Len() == 0 {
		if c.ended {
			return 0, io.EOF
		}
		n, err := io.ReadFull(c.src, c.buf)
		if n > 0 {
			c.out.Write(c.signer.AppendChunk(nil, c.buf[:n]))
		}
		switch {
		case err == io.EOF || err == io.ErrUnexpectedEOF:
			c.out.Write(c.signer.AppendEnd(nil, false, nil))
			c.ended = true
		case err != nil:
			return 0, err
		}
	}
	return c.out.Read(p)
}
