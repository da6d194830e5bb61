package stopwatch

import (
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"granary/core/store/identity"
	"granary/sim/wire"
	"granary/sim/world"
)

// requestTimeout bounds the duration of a request.
const requestTimeout = 10 * time.Minute

// Client sends signed S3 requests to one machine, without network delay. It must be used by a single task of
// the world's Env.
type Client struct {
	world   *world.World
	machine int
	s3      wire.S3Client
	content *rand.Rand
}

// NewClient returns a client for the machine with the given index that signs its requests with key.
func NewClient(w *world.World, machine int, key identity.Key) *Client {
	return &Client{
		world:   w,
		machine: machine,
		s3:      w.S3Client(key, requestTimeout),
		content: w.Sched.Rand(fmt.Sprintf("stopwatch/%d", machine)),
	}
}

// RequestTiming holds the measured latencies of one request.
type RequestTiming struct {
	Total time.Duration // time until the response was complete
	First time.Duration // time to the first byte of the response body; equals Total if there is no body
	// time from the last byte of the request body to the end of the response; equals Total if there is no
	// body
	Tail  time.Duration
	Bytes int64 // size of the response body
}

// TimeRequest sends a request with a body of size random bytes, or no body if size is 0, and reads the whole response.
//
// Errors: *wire.Error, or an error that quotes the response if its status is not 2xx.
func (c *Client) TimeRequest(method, target string, size int64) (RequestTiming, error) {
	req := wire.Request{Method: method, Target: target, Length: size}
	now := c.world.Sched.Now
	start, sent := now(), now()
	if size > 0 {
		req.Body = &randomBody{remaining: size, random: c.content, onEOF: func() { sent = now() }}
	}
	resp, err := c.s3.Do(c.machine, req)
	if err != nil {
		return RequestTiming{}, fmt.Errorf("%s %s: %w", method, target, err)
	}
	defer resp.Close()
	lap := RequestTiming{}
	buf := make([]byte, 64<<10)
	var text []byte
	for {
		n, err := resp.Body.Read(buf)
		if lap.Bytes == 0 {
			lap.First = now() - start
		}
		lap.Bytes += int64(n)
		if resp.Status >= 300 && len(text) < 1<<10 {
			text = append(text, buf[:n]...)
		}
		if err == io.EOF {
			break
		}
		if err != nil {
			return lap, fmt.Errorf("%s %s: %w", method, target, err)
		}
	}
	lap.Total, lap.Tail = now()-start, now()-sent
	if resp.Status >= 300 {
		return lap, fmt.Errorf("%s %s: status %d: %s", method, target, resp.Status, text)
	}
	return lap, nil
}

// randomBody is a request body of random bytes. It calls onEOF after the last byte has been read.
type randomBody struct {
	remaining int64
	random    *rand.Rand
	onEOF     func()
}

// Read fills p with random bytes, and calls onEOF when it returns the last of them.
func (b *randomBody) Read(p []byte) (int, error) {
	if b.remaining == 0 {
		return 0, io.EOF
	}
	p = p[:min(int64(len(p)), b.remaining)]
	for i := 0; i < len(p); i += 8 {
		word := b.random.Uint64()
		for k := i; k < min(i+8, len(p)); k++ {
			p[k] = byte(word)
			word >>= 8
		}
	}
	if b.remaining -= int64(len(p)); b.remaining == 0 {
		b.onEOF()
	}
	return len(p), nil
}
