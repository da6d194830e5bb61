package s3_test

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"granary/core/api/s3/internal/s3xml"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// slowBody is a body whose every byte takes a millisecond of virtual time to arrive.
type slowBody struct {
	env  rt.Env
	rest string
}

func (b *slowBody) Read(p []byte) (int, error) {
	if b.rest == "" {
		return 0, io.EOF
	}
	if err := b.env.Sleep(b.env.Background(), time.Millisecond); err != nil {
		return 0, err
	}
	n := copy(p[:1], b.rest)
	b.rest = b.rest[n:]
	return n, nil
}

// TestSimulated serves many requests at once as tasks of the simulator, which panics when a lock is held
// across a wait.
func TestSimulated(t *testing.T) {
	w := newWorld(t)
	w.run(func(ctx context.Context) error {
		return rt.Each(ctx, w.env, "client", 20, 20, func(_ context.Context, i int) error {
			data, target := strings.Repeat("x", 10+i), "/bucket/"+strconv.Itoa(i)
			resp := w.do(ask{method: "PUT", target: target, body: data, wire: &slowBody{env: w.env, rest: data}})
			if resp.StatusCode != 200 {
				t.Errorf("put %d: %d %s", i, resp.StatusCode, text(resp))
			}
			resp = w.do(ask{method: "GET", target: target})
			if got := text(resp); got != data {
				t.Errorf("get %d: %d %q", i, resp.StatusCode, got)
			}
			return nil
		})
	})
	if keys := w.keys(); len(keys) != 20 {
		t.Errorf("%d objects of 20 were stored", len(keys))
	}
}

// TestKeepAlive checks that a client gets a byte every few seconds during a long request, and then the result
// in a complete document. A request that fails within the timeout of a read or write gets an error status, and one
// that fails later a broken connection, which is the status -1.
func TestKeepAlive(t *testing.T) {
	const afterTimeout = max(replica.WriteTimeout, replica.ReadTimeout) + time.Second
	const result = `<CopyObjectResult xmlns="` + s3xml.Namespace + `">`
	for _, c := range []struct {
		takes      time.Duration
		source     string
		status     int
		want, code string
	}{
		{takes: afterTimeout, source: "here", status: 200, want: s3xml.Declaration + result},
		{
			takes:  afterTimeout,
			source: "missing",
			status: 404,
			want:   s3xml.Declaration + "<Error>",
			code:   "NoSuchKey",
		},
		{takes: 24 * time.Second, source: "here", status: 200, want: s3xml.Declaration + "  " + result},
		{
			takes:  24 * time.Second,
			source: "missing",
			status: -1,
			want:   s3xml.Declaration + "  <Error>",
			code:   "NoSuchKey",
		},
	} {
		w := newWorld(t)
		w.put("here", "x")
		w.objects.beforeCopy = func() { _ = w.env.Sleep(rt.Forever, c.takes) }
		resp := w.do(ask{
			method:  http.MethodPut,
			target:  "/bucket/copy",
			headers: []string{"X-Amz-Copy-Source: bucket/" + c.source},
		})
		got := text(resp)
		if resp.StatusCode != c.status || !strings.HasPrefix(got, c.want) || errorCode(got) != c.code {
			t.Errorf("a copy of %s that takes %v: %d %q, want %d %q %s", c.source, c.takes, resp.StatusCode, got,
				c.status, c.want, c.code)
		}
	}
}
