package stopwatch

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"granary/core/store/bucket"
	"granary/sim/workload/wire"
	"granary/sim/world"
)

// timeout bounds a request.
const timeout = 10 * time.Minute

// Client sends signed requests to one machine, without network delay. It belongs to one task of the world's
// Env.
type Client struct {
	world   *world.World
	machine int
	s3      wire.S3Client
	content *rand.Rand
}

// NewClient returns a client of the machine with that index, which uses a key.
func NewClient(w *world.World, machine int, key bucket.Key) *Client {
	return &Client{
		world: w, machine: machine, s3: w.S3Client(key, timeout),
		content: w.Sched.Rand(fmt.Sprintf("stopwatch/%d", machine)),
	}
}

// Lap has the times of one request.
type Lap struct {
	Total time.Duration // until the whole answer had arrived
	First time.Duration // until the first byte of the answer's body had arrived; Total without a body
	Tail  time.Duration // from the last byte of the request's body to the end; Total without a body
	Bytes int64         // of the answer's body
}

// Do sends a request with a body of size random bytes, or without a body if size is 0, and reads the whole
// answer.
//
// Errors: a status other than 2xx, with the answer; *wire.Error.
func (c *Client) Do(method, target string, size int64) (Lap, error) {
	req := wire.Request{Method: method, Target: target, Length: size}
	now := c.world.Sched.Now
	start, sent := now(), now()
	if size > 0 {
		req.Body = &body{left: size, random: c.content, ended: func() { sent = now() }}
	}
	resp, err := c.s3.Do(c.machine, req)
	if err != nil {
		return Lap{}, fmt.Errorf("%s %s: %w", method, target, err)
	}
	defer resp.Close()
	lap := Lap{}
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

// Pause lets time pass without a request.
func (c *Client) Pause(ctx context.Context, d time.Duration) error { return c.world.Env.Sleep(ctx, d) }

// body is a stream of random bytes; ended is called after the last one was read.
type body struct {
	left   int64
	random *rand.Rand
	ended  func()
}

// Read implements io.Reader.
func (b *body) Read(p []byte) (int, error) {
	if b.left == 0 {
		return 0, io.EOF
	}
	p = p[:min(int64(len(p)), b.left)]
	for i := 0; i < len(p); i += 8 {
		word := b.random.Uint64()
		for k := i; k < min(i+8, len(p)); k++ {
			p[k] = byte(word)
			word >>= 8
		}
	}
	if b.left -= int64(len(p)); b.left == 0 {
		b.ended()
	}
	return len(p), nil
}
