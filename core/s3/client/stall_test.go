package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/rt/outbound"
)

// slowReader yields a number of pieces, with a pause before each.
type slowReader struct {
	ctx    context.Context
	env    rt.Env
	pieces int
	pause  time.Duration
}

func (r *slowReader) Read(p []byte) (int, error) {
	if r.pieces == 0 {
		return 0, io.EOF
	}
	r.pieces--
	return len(p), r.env.Sleep(r.ctx, r.pause)
}

// consumeSlowly reads r in pieces of 64 KiB, with a pause after each.
func consumeSlowly(ctx context.Context, env rt.Env, r io.Reader, pause time.Duration) error {
	for piece := make([]byte, 64<<10); ; {
		_, err := r.Read(piece)
		if err == io.EOF {
			return nil
		}
		if err = errors.Join(err, env.Sleep(ctx, pause)); err != nil {
			return err
		}
	}
}

type clientFunc func(*http.Request) (*http.Response, error)

func (f clientFunc) Do(r *http.Request) (*http.Response, error) { return f(r) }

func TestStallTimeout(t *testing.T) {
	const (
		pieces = 8
		short  = outbound.StallTimeout - time.Second
		long   = 5 * time.Minute
	)
	for name, c := range map[string]struct {
		produce, receive, respond, send, consume time.Duration // the pauses in each phase
		want                                     error
	}{
		"slow line":          {receive: short, send: short},
		"throttled upload":   {produce: long},
		"throttled download": {consume: long},
		"buffered upload":    {respond: 2 * short},
		"stalled upload":     {receive: long, want: outbound.ErrStalled},
		"no response":        {respond: long, want: outbound.ErrStalled},
		"stalled download":   {send: short + 2*time.Second, want: outbound.ErrStalled},
	} {
		err := errors.New("the request did not end")
		against(t, nil, func(ctx context.Context, b *Bucket) {
			b.HTTP = clientFunc(func(r *http.Request) (*http.Response, error) {
				defer r.Body.Close()
				ctx := r.Context()
				err := errors.Join(consumeSlowly(ctx, b.Env, r.Body, c.receive), b.Env.Sleep(ctx, c.respond))
				return &http.Response{StatusCode: 200, Body: io.NopCloser(&slowReader{ctx, b.Env, pieces, c.send})}, err
			})
			q := request{method: "POST", body: &slowReader{ctx, b.Env, pieces, c.produce}, size: pieces << 16}
			err = b.doRequest(ctx, q, func(r *http.Response) error {
				return consumeSlowly(ctx, b.Env, r.Body, c.consume)
			})
		})
		if !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}
