package s3

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
	"granary/sim/sched"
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

func (b *slowBody) Close() error { return nil }

// TestSimulated serves many requests at once as tasks of the simulator, which panics when a lock is held
// across a wait.
func TestSimulated(t *testing.T) {
	s := sched.New(sched.Options{Seed: 7})
	env := s.NewEnv(rt.NodeID{1}, "node")
	w := newWorld(t)
	w.store.now = func() time.Time { return epoch }
	done := 0
	env.Go("clients", func() {
		w.env.wall = env.Wall()
		h := New(Config{Env: env, Objects: w.store, Buckets: fakeBuckets{w.store}, Keys: fakeBuckets{w.store},
			Region: region})
		g := rt.NewGroup(env, env.Background())
		for i := range 20 {
			g.Go("client", func(context.Context) error {
				data := strings.Repeat("x", 10+i)
				r := w.request(ask{method: "PUT", target: "/bucket/" + strconv.Itoa(i), body: data})
				r.Body = &slowBody{env: env, rest: data}
				rec := httptest.NewRecorder()
				h.ServeHTTP(rec, r)
				if rec.Code != 200 {
					t.Errorf("put %d: %d %s", i, rec.Code, rec.Body)
				}
				rec = httptest.NewRecorder()
				h.ServeHTTP(rec, w.request(ask{method: "GET", target: "/bucket/" + strconv.Itoa(i)}))
				if rec.Body.String() != data {
					t.Errorf("get %d: %d %q", i, rec.Code, rec.Body)
				}
				done++
				return nil
			})
		}
		g.Wait()
	})
	if err := s.Run(time.Minute); err != nil {
		t.Fatal(err)
	}
	if done != 20 || len(w.store.objects[bucketID("bucket")]) != 20 {
		t.Errorf("%d requests of 20 ended", done)
	}
	s.Stop()
}

// slowStore takes a while for copies.
type slowStore struct {
	*fakeStore
	env   rt.Env
	takes time.Duration
}

func (s slowStore) WithOptions(table.ReadOptions) backend.Objects { return s }

func (s slowStore) Copy(ctx context.Context, b *bucket.Bucket, k object.Key, src object.CopySource,
	h *[]object.Header, opts object.WriteOptions) (object.Info, error) {
	if err := s.env.Sleep(ctx, s.takes); err != nil {
		return object.Info{}, err
	}
	return s.fakeStore.Copy(ctx, b, k, src, h, opts)
}

// TestKeepAlive checks that a client gets a byte every few seconds during a long request, and then the result
// in a complete document.
func TestKeepAlive(t *testing.T) {
	const result = `<CopyObjectResult xmlns="` + s3xml.Namespace + `">`
	for _, c := range []struct {
		takes      time.Duration
		source     string
		status     int
		want, code string
	}{
		{takes: 4 * time.Second, source: "here", status: 200, want: s3xml.Declaration + result},
		{takes: 4 * time.Second, source: "missing", status: 404, want: s3xml.Declaration + "<Error>",
			code: "NoSuchKey"},
		{takes: 17 * time.Second, source: "here", status: 200, want: s3xml.Declaration + "  " + result},
		{takes: 17 * time.Second, source: "missing", status: 200, want: s3xml.Declaration + "  <Error>",
			code: "NoSuchKey"},
	} {
		s := sched.New(sched.Options{Seed: 7})
		env := s.NewEnv(rt.NodeID{1}, "node")
		w := newWorld(t)
		w.put("here", "x")
		rec := httptest.NewRecorder()
		env.Go("client", func() {
			w.env.wall = env.Wall()
			h := New(Config{Env: env, Objects: slowStore{w.store, env, c.takes},
				Buckets: fakeBuckets{w.store}, Keys: fakeBuckets{w.store}, Region: region})
			h.ServeHTTP(rec, w.request(ask{method: http.MethodPut, target: "/bucket/copy",
				headers: []string{"X-Amz-Copy-Source: bucket/" + c.source}}))
		})
		if err := s.Run(time.Minute); err != nil {
			t.Fatal(err)
		}
		s.Stop()
		got := rec.Body.String()
		if rec.Code != c.status || !strings.HasPrefix(got, c.want) || errorCode(got) != c.code {
			t.Errorf("a copy of %s that takes %v: %d %q, want %d %q %s", c.source, c.takes, rec.Code, got,
				c.status, c.want, c.code)
		}
	}
}
