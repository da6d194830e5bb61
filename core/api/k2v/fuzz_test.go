package k2v

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"granary/core/api/intake"
	"granary/core/lib/crdt"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/cors"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/k2v"
	"granary/sim/sched"
)

// nothing holds no items, and checks that what it is asked for is in bounds.
type nothing struct{ t *testing.T }

func (n nothing) check(err error) {
	if err != nil {
		n.t.Error(err)
	}
}

func (n nothing) Read(_ context.Context, k k2v.Key) (k2v.Item, error) {
	return k2v.Item{}, k2v.ErrNoSuchItem
}

func (n nothing) Insert(context.Context, k2v.Write) (crdt.Context, error) { return nil, nil }

func (n nothing) InsertIf(_ context.Context, w k2v.Write, c k2v.Condition) (crdt.Context, error) {
	if c.Absent && w.Seen != nil {
		n.t.Error("two conditions")
	}
	return nil, &k2v.PreconditionFailed{Key: w.Key}
}

func (n nothing) InsertBatch(_ context.Context, writes []k2v.Write) error {
	for _, w := range writes {
		n.check(k2v.CheckKey("pk", w.PK))
		n.check(k2v.CheckKey("sk", w.SK))
		if w.Value.Deleted && w.Value.Bytes != nil {
			n.t.Error("a deletion with a value")
		}
	}
	return nil
}

func (n nothing) ReadBatch(_ context.Context, _ bucket.BucketID, searches []k2v.Search) ([]k2v.SearchResult, error) {
	for _, s := range searches {
		n.check(s.Validate())
		n.check(k2v.CheckKey("pk", s.PK))
	}
	return make([]k2v.SearchResult, len(searches)), nil
}

func (n nothing) DeleteBatch(_ context.Context, b bucket.BucketID, searches []k2v.Search) ([]int, error) {
	_, err := n.ReadBatch(context.Background(), b, searches)
	return make([]int, len(searches)), err
}

func (n nothing) ReadIndex(_ context.Context, _ bucket.BucketID, r k2v.KeyRange) (k2v.IndexPage, error) {
	return k2v.IndexPage{}, r.Validate()
}

func (n nothing) PollItem(_ context.Context, _ k2v.Key, _ crdt.Context, d time.Duration) (k2v.Item, error) {
	if d != 0 && (d < k2v.PollMin || d > k2v.PollMax) {
		n.t.Errorf("a poll of %v", d)
	}
	return k2v.Item{}, k2v.ErrNoChanges
}

func (n nothing) PollRange(_ context.Context, _ bucket.BucketID, _ string, r k2v.KeyRange, _ string,
	d time.Duration) (k2v.PollResult, error) {
	if d == k2v.PollNow {
		return k2v.PollResult{}, nil
	}
	_, err := n.PollItem(context.Background(), k2v.Key{}, nil, d)
	return k2v.PollResult{}, err
}

func (n nothing) ValueMax() int { return 1 << 10 }

// ConfirmExists implements Buckets.
func (n nothing) ConfirmExists(context.Context, bucket.Bucket) error { return nil }

// Resolve implements Buckets.
func (n nothing) Resolve(_ context.Context, name string) (bucket.Bucket, error) {
	return bucket.Bucket{Name: name, Grants: []bucket.Grant{{Key: "GK", Read: true, Write: true}}}, nil
}

// CORS implements Buckets.
func (n nothing) CORS(context.Context, string) (cors.Rules, error) {
	return cors.Rules{{Origins: []string{"https://*"}, Methods: []string{"PUT"}}}, nil
}

// FindSigner implements Buckets.
func (n nothing) FindSigner(context.Context, identity.KeyID, string) (identity.Signer, error) {
	return identity.Signer{Key: identity.Key{ID: "GK"}, Secrets: []string{"secret"}}, nil
}

// RefreshCaller implements Keys.
func (nothing) RefreshCaller(_ context.Context, c *identity.Caller) (*identity.Caller, error) {
	return c, nil
}

func (n nothing) ResolveCaller(_ context.Context, s identity.Signer, _ string) (*identity.Caller, error) {
	return identity.NewCaller(s.Key), nil
}

func (n nothing) RunRevocable(ctx context.Context, _ bucket.RequestAuthorization, f func(context.Context) error) error {
	return f(ctx)
}

// FuzzRequest makes well signed requests with any method, path, query and body. Whatever they are, the
// answer is no failure of the server, and every error is a document with a code and a text.
//
//fuzz:strangers
func FuzzRequest(f *testing.F) {
	for _, s := range [][4]string{
		{"GET", "/b/pk", "sort_key=a", ""}, {"PUT", "/b/pk", "sort_key=a", "value"},
		{"POST", "/b", "",
			`[{"pk":"a","sk":"b","ct":"AAAAAAAAAAA","v":"AAAA"},{"pk":"a","sk":"b","v":null}]`},
		{"POST", "/b", "search", `[{"partitionKey":"a","prefix":"x","limit":1,"reverse":true}]`},
		{"POST", "/b", "delete", `[{"partitionKey":"a","start":"x","singleItem":true}]`},
		{"POST", "/b/pk", "poll_range", `{"prefix":"a","timeout":1.5,"seenMarker":"x"}`},
		{"GET", "/b", "prefix=a&start=ab&end=c&limit=10&reverse=true", ""},
		{"GET", "/b/pk", "sort_key=a&causality_token=AAAAAAAAAAA&timeout=1", ""},
	} {
		f.Add(s[0], s[1], s[2], []byte(s[3]))
	}
	w := newSigned()
	f.Fuzz(func(t *testing.T, method, path, query string, body []byte) {
		rec := w.ask(t, method, path, query, body)
		if rec == nil {
			return
		}
		var e struct{ Code, Message string }
		switch {
		case rec.Code >= 500, rec.Code == 403 && !strings.Contains(rec.Body.String(), "CORS"):
			t.Errorf("%s %s?%s: %d %s", method, path, query, rec.Code, rec.Body)
		case rec.Code >= 400 && method != "HEAD" &&
			(json.Unmarshal(rec.Body.Bytes(), &e) != nil || e.Code == "" || e.Message == ""):
			t.Errorf("%s %s?%s: %d %q", method, path, query, rec.Code, rec.Body)
		}
	})
}

// signed asks a handler that holds nothing, with the right signatures.
type signed struct {
	s         *sched.Sched
	env       *sched.Env
	documents *intake.MemoryBudget
	configure func(*Config) // may be nil
	stream    io.Reader     // if not nil, delivers the body that ask signs
}

func newSigned() *signed {
	s := sched.New(sched.Options{Seed: 1})
	env := s.NewEnv(rt.NodeID{1}, "node")
	return &signed{s: s, env: env, documents: intake.NewMemoryBudget(env)}
}

func (s *signed) newConfig(t *testing.T) Config {
	return Config{
		Env:          wallEnv{s.env},
		Items:        nothing{t},
		Buckets:      nothing{t},
		Keys:         nothing{t},
		Region:       "r",
		Ready:        func() error { return nil },
		Documents:    s.documents,
		NewRequestID: func() string { return "id" },
		FeatureLevel: func() int { return 1 },
	}
}

// ask returns the answer to a request; nil if the request cannot be made.
func (s *signed) ask(t *testing.T, method, path, query string, body []byte) *httptest.ResponseRecorder {
	t.Helper()
	u, err := url.ParseRequestURI(path + "?" + query)
	if err != nil || !strings.HasPrefix(path, "/") {
		return nil
	}
	req := &http.Request{
		Method:        method,
		URL:           u,
		Host:          "h",
		Header:        http.Header{},
		RequestURI:    u.RequestURI(),
		ContentLength: int64(len(body)),
		Body:          io.NopCloser(bytes.NewReader(body)),
	}
	if s.stream != nil {
		req.Body = io.NopCloser(s.stream)
	}
	rawPath, rawQuery := intake.RawPathAndQuery(req)
	signer := auth.Signer{Key: "GK", Secret: "secret", Region: "r", Service: SigningService, PathTwice: true}
	_, err = signer.Sign(&auth.Request{
		Method:        method,
		Path:          rawPath,
		Query:         rawQuery,
		Host:          "h",
		Header:        req.Header,
		ContentLength: req.ContentLength,
	}, time.Unix(1e9, 0),
		auth.PayloadHash(auth.Hashed, sha256.Sum256(body)))
	if err != nil {
		return nil
	}
	rec := httptest.NewRecorder()
	s.env.Go("request", func() {
		c := s.newConfig(t)
		if s.configure != nil {
			s.configure(&c)
		}
		New(c).ServeHTTP(rec, req)
	})
	if err := s.s.Run(time.Minute); err != nil {
		t.Fatal(err)
	}
	return rec
}

// zeros is an endless document.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

// TestDocumentMemory checks that a large batch is rejected while the memory budget is exhausted, and that
// requests release their memory.
func TestDocumentMemory(t *testing.T) {
	w := newSigned()
	const item = `{"pk":"a","sk":"b","v":null}`
	batch := []byte("[" + strings.Repeat(item+",", 1000) + item + "]")
	others := w.documents.NewBodyReader(context.Background(), zeros{})
	most, _ := io.Copy(io.Discard, others)
	if rec := w.ask(t, "POST", "/b", "", batch); rec.Code != 503 ||
		!strings.Contains(rec.Body.String(), "SlowDown") {
		t.Errorf("without free memory: %d %s", rec.Code, rec.Body)
	}
	others.Release()
	if rec := w.ask(t, "POST", "/b", "", batch); rec.Code != 204 {
		t.Errorf("with free memory: %d %s", rec.Code, rec.Body)
	}
	if again, _ := io.Copy(io.Discard, w.documents.NewBodyReader(context.Background(), zeros{})); again != most {
		t.Errorf("%d bytes are free after the requests, %d before", again, most)
	}
}

// onRead is an empty reader that calls a function when it is read.
type onRead func()

func (f onRead) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

// TestBriefLackOfDocumentMemory checks that a batch is rejected if memory is lacking for just one of its elements. The
// JSON decoder reads on after an error between two elements.
func TestBriefLackOfDocumentMemory(t *testing.T) {
	w := newSigned()
	others := w.documents.NewBodyReader(context.Background(), zeros{})
	io.Copy(io.Discard, others)

	const item = `{"pk":"a","sk":"b","v":null}`
	first, second := fmt.Sprintf("%*s", 16<<10, "["+item), ","+item // the first part needs no reservation
	w.stream = io.MultiReader(strings.NewReader(first), strings.NewReader(second), onRead(others.Release),
		strings.NewReader("]"))
	if rec := w.ask(t, "POST", "/b", "", []byte(first+second+"]")); rec.Code != 503 {
		t.Errorf("%d %s", rec.Code, rec.Body)
	}
}

// TestResponseMemory checks that a long response is rejected while the response memory budget is exhausted,
// and that requests release their memory.
func TestResponseMemory(t *testing.T) {
	w := newSigned()
	const search = `{"partitionKey":"a"}`
	batch := []byte("[" + strings.Repeat(search+",", 1000) + search + "]")
	for range 2 {
		others := w.documents.NewResponseReservation(context.Background())
		if err := others.Reserve(192 << 20); err != nil {
			t.Fatal(err)
		}
		if rec := w.ask(t, "POST", "/b", "search", batch); rec.Code != 503 {
			t.Errorf("without free memory: %d", rec.Code)
		}
		others.Release()
		if rec := w.ask(t, "POST", "/b", "search", batch); rec.Code != 200 {
			t.Errorf("with free memory: %d %s", rec.Code, rec.Body)
		}
	}
}

// wallEnv is an Env at the time of the signatures.
type wallEnv struct{ *sched.Env }

// Wall implements rt.Env.
func (wallEnv) Wall() time.Time { return time.Unix(1e9, 0).UTC() }
