package web

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/audit"
	"granary/core/cluster/quorum"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/s3/cors"
	"granary/core/s3/policy"
	"granary/core/s3/website"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
	"granary/sim/sched"
)

// fakeStore is a store with the objects of one bucket, which serves them as package s3 does.
type fakeStore struct {
	site    *website.Config
	objects map[string]string      // content by key
	headers map[string]http.Header // kept with it
	secret  map[string]bool        // keys that need a signature
	dates   map[string]time.Time
	rates   *limit.ClientRateLimiter
	lists   int

	etagPrefix string // if set, listings show an earlier state of every object
}

func (*fakeStore) AdmitOfflineRead(context.Context, string) *bucket.OfflineRead { return nil }

func (s *fakeStore) withOptions(table.ReadOptions) Objects { return s }

func (s *fakeStore) ResolveLocal(_ context.Context, name string) (bucket.Bucket, error) {
	switch name {
	case "blog", "www.example.net":
		return bucket.Bucket{
			Name:    "blog",
			Website: s.site,
			CORS:    cors.Rules{{Origins: []string{"https://a.example"}, Methods: []string{"GET"}}},
		}, nil
	case "plain":
		return bucket.Bucket{Name: "plain"}, nil
	case "down":
		return bucket.Bucket{}, quorum.ErrUnavailable
	}
	return bucket.Bucket{}, bucket.ErrNoSuchBucket
}

func (s *fakeStore) List(_ context.Context, _ bucket.BucketID, q object.ListQuery) (p object.ListPage, _ error) {
	s.lists++
	for _, key := range slices.Sorted(maps.Keys(s.objects)) {
		if strings.HasPrefix(key, q.Prefix) {
			p.Entries = append(p.Entries, object.ListEntry{
				Key:      object.Key(key),
				ETag:     s.etagPrefix + key,
				Modified: s.dates[key],
			})
		}
	}
	return p, nil
}

func (s *fakeStore) ServeSubrequest(w http.ResponseWriter, r *http.Request, _ *bucket.OfflineRead) {
	_, key, _ := strings.Cut(r.URL.Path[1:], "/")
	data, ok := s.objects[key]
	status, code := 0, ""
	_, err := s.rates.AdmitByAddress(r.Context())
	switch {
	case err != nil:
		status, code = 503, "SlowDown"
	case r.Header.Get("Authorization") != "" || r.URL.RawQuery != "" || r.Host != "":
		status, code = 400, "NotAnonymous"
	case s.secret[key] || (r.Referer() == "https://thief.example" && key == "style.css"):
		status, code = 403, "AccessDenied"
	case !ok:
		status, code = 404, "NoSuchKey"
	}
	if status != 0 {
		w.WriteHeader(status)
		if r.Method != http.MethodHead {
			fmt.Fprintf(w, "<?xml version=\"1.0\"?>\n<Error><Code>%s</Code>"+
				"<Message>&lt;no&gt;</Message></Error>", code)
		}
		return
	}
	w.Header().Set("Content-Type", "binary/octet-stream")
	for name, values := range s.headers[key] {
		w.Header()[name] = values
	}
	w.Header().Set("Etag", `"`+key+`"`)
	switch {
	case r.Header.Get("If-None-Match") == `"`+key+`"`:
		w.WriteHeader(304)
		return
	case r.Header.Get("Range") == "bytes=0-1":
		w.WriteHeader(206)
		data = data[:2]
	default:
		w.WriteHeader(200)
	}
	if r.Method != http.MethodHead {
		w.Write([]byte(data))
	}
}

// silentEnv is an environment that only takes log lines.
type silentEnv struct{ rt.Env }

func (silentEnv) Rand(string) *rand.Rand { return rand.New(rand.NewPCG(1, 1)) }

func (silentEnv) Warn(string, ...any) {}

func newFakeStore() *fakeStore {
	html := http.Header{"Content-Type": {"text/html"}, "Cache-Control": {"max-age=60"}}
	elsewhere := func(to string) http.Header {
		return http.Header{"X-Amz-Website-Redirect-Location": {to}}
	}
	return &fakeStore{
		site: &website.Config{
			Index: "index.html",
			Error: "oops.html",
			Rules: []website.Rule{
				{Prefix: "old/", NewPrefix: new(string)},
				{Prefix: "archive/", Error: 404, Target: website.RedirectTarget{Host: "archive.example"}, Status: 302},
			},
		},
		objects: map[string]string{
			"index.html":      "home",
			"docs/index.html": "docs",
			"oops.html":       "oops",
			"about.html":      "about",
			"about.html.gz":   "ABOUT",
			"docs.html":       "not the directory",
			"draft.html":      "draft",
			"a b+c.txt":       "odd",
			"style.css":       "css",
			"style.css.br":    "BR",
			"style.css.gz":    "GZ",
			"photo.png":       "png",
			"photo.png.gz":    "?",
			"moved":           "",
			"secret.txt":      "s",
			"half.css.br":     "?",
		},
		headers: map[string]http.Header{
			"index.html": html,
			"style.css": {
				"Content-Type":  {"text/css"},
				"Cache-Control": {"max-age=9"},
			},
			"moved": elsewhere("https://example.org/new"),
		},
		secret: map[string]bool{"secret.txt": true, "draft.html": true},
	}
}

func TestWebsites(t *testing.T) {
	type headers = map[string]string
	tests := []struct {
		ask    string // method, host and path
		send   headers
		status int
		body   string
		want   headers // "" for absent
	}{
		{
			ask:    "GET blog.web.example/",
			status: 200,
			body:   "home",
			want: headers{
				"Content-Type":  "text/html",
				"Cache-Control": "max-age=60",
				"Etag":          `"index.html"`,
				"Vary":          "Origin",
			},
		},
		{ask: "GET BLOG.web.example:8080/index.html", status: 200, body: "home"},
		{ask: "GET www.example.net/", status: 200, body: "home"},
		{ask: "HEAD blog.web.example/", status: 200, want: headers{"Content-Type": "text/html"}},
		{ask: "GET blog.web.example/docs/", status: 200, body: "docs"},
		{ask: "GET blog.web.example/docs?a=b", status: 302, want: headers{"Location": "/docs/?a=b"}},
		{ask: "GET blog.web.example/about", status: 200, body: "about", want: headers{"X-Amz-Error-Code": ""}},
		{ask: "GET blog.web.example/about", send: headers{"Accept-Encoding": "gzip"}, status: 200, body: "ABOUT"},
		{ask: "GET blog.web.example/about", send: headers{"If-None-Match": `"about.html"`}, status: 304},
		{ask: "GET blog.web.example/about/", status: 404, body: "oops"},
		{ask: "GET blog.web.example/draft", status: 404, body: "oops"},
		{ask: "GET blog.web.example/a%20b+c.txt", status: 200, body: "odd"},
		{ask: "GET blog.web.example/", send: headers{"Authorization": "AWS4-HMAC-SHA256 x"}, status: 200, body: "home"},
		{ask: "GET blog.web.example/?X-Amz-Signature=1&acl", status: 200, body: "home"},
		{ask: "GET blog.web.example/index.html", send: headers{"If-None-Match": `"index.html"`}, status: 304},
		{ask: "GET blog.web.example/index.html", send: headers{"Range": "bytes=0-1"}, status: 206, body: "ho"},

		{ask: "GET blog.web.example/old/docs/", status: 301, want: headers{"Location": "/docs/"}},
		{
			ask:    "GET blog.web.example/archive/1",
			status: 302,
			want:   headers{"Location": "http://archive.example/archive/1"},
		},
		{ask: "GET blog.web.example/moved", status: 301, want: headers{"Location": "https://example.org/new"}},

		{
			ask:    "GET blog.web.example/none",
			send:   headers{"Range": "bytes=0-1"},
			status: 404,
			body:   "oops",
			want:   headers{"X-Amz-Error-Code": "NoSuchKey"},
		},
		{ask: "HEAD blog.web.example/none", status: 404, want: headers{"X-Amz-Error-Code": "NoSuchKey"}},
		{
			ask:    "GET blog.web.example/secret.txt",
			status: 403,
			body:   "oops",
			want:   headers{"X-Amz-Error-Code": "AccessDenied"},
		},
		{ask: "GET plain.web.example/", status: 404, body: "Code: NoSuchBucket"},
		{
			ask:    "GET none.web.example/",
			status: 404,
			body:   "Code: NoSuchBucket",
			want:   headers{"Content-Type": "text/html; charset=utf-8"},
		},
		{
			ask:    "GET down.web.example/",
			status: 503,
			body:   "Code: ServiceUnavailable",
			want:   headers{"Retry-After": "2"},
		},
		{
			ask:    "POST blog.web.example/",
			status: 405,
			body:   "Code: MethodNotAllowed",
			want:   headers{"Allow": "GET, HEAD, OPTIONS"},
		},

		{
			ask:    "GET blog.web.example/style.css",
			status: 200,
			body:   "css",
			want:   headers{"Vary": "Origin, Accept-Encoding", "Content-Encoding": ""},
		},
		{
			ask:    "GET blog.web.example/style.css",
			send:   headers{"Accept-Encoding": "gzip, deflate, br, zstd"},
			status: 200,
			body:   "BR",
			want: headers{
				"Vary":             "Origin, Accept-Encoding",
				"Content-Encoding": "br",
				"Content-Type":     "text/css",
				"Cache-Control":    "max-age=9",
				"Etag":             `"style.css.br"`,
			},
		},
		{
			ask:    "GET blog.web.example/style.css",
			send:   headers{"Accept-Encoding": "br;q=0, *;q=0.1"},
			status: 200,
			body:   "GZ",
			want:   headers{"Content-Encoding": "gzip"},
		},
		{
			ask:    "GET blog.web.example/style.css",
			send:   headers{"Accept-Encoding": "br;q=0.5, gzip;q=0.8"},
			status: 200,
			body:   "GZ",
		},
		{ask: "GET blog.web.example/style.css", send: headers{"Accept-Encoding": "identity"}, status: 200, body: "css"},
		{
			ask:    "GET blog.web.example/style.css",
			send:   headers{"Accept-Encoding": "br;Q=0.5, identity"},
			status: 200,
			body:   "css",
		},
		{
			ask: "GET blog.web.example/style.css",
			send: headers{
				"Accept-Encoding": "br",
				"Referer":         "https://thief.example",
			},
			status: 403,
			body:   "oops",
		},
		{
			ask:    "GET blog.web.example/photo.png",
			send:   headers{"Accept-Encoding": "gzip"},
			status: 200,
			body:   "png",
			want:   headers{"Vary": "Origin"},
		},
		{ask: "GET blog.web.example/half.css", send: headers{"Accept-Encoding": "br"}, status: 404, body: "oops"},
	}
	s := newFakeStore()
	h := New(Config{
		Env:     silentEnv{},
		Buckets: s,
		Objects: s.withOptions,
		S3:      s,
		Domains: []string{"other.example", "web.example"},
	})
	for _, c := range tests {
		t.Run(c.ask, func(t *testing.T) {
			method, rest, _ := strings.Cut(c.ask, " ")
			r := httptest.NewRequest(method, "http://"+rest, nil)
			for name, value := range c.send {
				r.Header.Set(name, value)
			}
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			body := w.Body.String()
			if strings.HasPrefix(c.body, "Code: ") {
				if strings.Contains(body, "<li>"+c.body+"</li>") {
					body = c.body
				}
			}
			if w.Code != c.status || body != c.body {
				t.Errorf("%d %q; want %d %q", w.Code, body, c.status, c.body)
			}
			for name, want := range c.want {
				if got := w.Header().Get(name); got != want {
					t.Errorf("%s: %q, want %q", name, got, want)
				}
			}
		})
	}
}

// TestPlainErrors checks that a website without an error document serves a default error page that escapes
// all text from the request and the store.
func TestPlainErrors(t *testing.T) {
	s := newFakeStore()
	s.site = &website.Config{Index: "index.html"}
	w := httptest.NewRecorder()
	New(Config{Env: silentEnv{}, Buckets: s, Objects: s.withOptions, S3: s}).ServeHTTP(w,
		httptest.NewRequest("GET", "http://blog/none", nil))
	body := w.Body.String()
	for _, want := range []string{"<h1>404 Not Found</h1>", "<li>Code: NoSuchKey</li>",
		"<li>Message: &lt;no&gt;</li>"} {
		if !strings.Contains(body, want) {
			t.Errorf("%q is missing in %s", want, body)
		}
	}
}

// A variant is served only if it was written with or after the present original.
func TestOutdatedVariantIsSkipped(t *testing.T) {
	now := time.Date(2026, 3, 4, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		brAge, gzAge     time.Duration // before the original
		etagPrefix, want string
	}{
		{want: "BR"},
		{brAge: time.Millisecond, gzAge: -time.Hour, want: "GZ"},
		{brAge: time.Hour, gzAge: time.Millisecond, want: "css"},
		{etagPrefix: "replaced ", want: "css"},
	} {
		s := newFakeStore()
		s.etagPrefix = c.etagPrefix
		s.dates = map[string]time.Time{
			"style.css":    now,
			"style.css.br": now.Add(-c.brAge),
			"style.css.gz": now.Add(-c.gzAge),
		}
		r, w := httptest.NewRequest("GET", "http://blog/style.css", nil), httptest.NewRecorder()
		r.Header.Set("Accept-Encoding", "gzip, br")
		New(Config{Env: silentEnv{}, Buckets: s, Objects: s.withOptions, S3: s}).ServeHTTP(w, r)
		if got := w.Body.String(); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

// The S3 endpoint must learn that a visitor comes through a proxy, or a policy would take the proxy's address.
func TestProxyIsPassedOn(t *testing.T) {
	r := httptest.NewRequest("GET", "http://blog/", nil)
	r.RemoteAddr = "10.0.0.2:1234"
	r.Header.Set("X-Forwarded-For", "192.0.2.7")
	if p := (pageRequest{http: r}); !policy.IsFromProxy(p.newS3Request("GET", "index.html")) {
		t.Error("the request to S3 does not reveal the proxy")
	}
}

// TestRatesAndAudit checks that a page request is rate-limited once, before any work, and is recorded in the
// audit log by either S3 or the handler.
func TestRatesAndAudit(t *testing.T) {
	world := sched.New(sched.Options{})
	defer world.Stop()
	s, env := newFakeStore(), world.NewEnv(rt.NodeID{1}, "node")
	s.rates = limit.NewClientRateLimiter(env, 1, 0)
	var got []string
	h := New(Config{
		Env:     env,
		Buckets: s,
		Objects: s.withOptions,
		S3:      s,
		Rates:   s.rates,
		Audit: func(e audit.Entry) {
			got = append(got, fmt.Sprintln(e.API, e.From, e.Bucket, e.Object, e.Status, e.Error))
		},
	})
	visit := func(page string) {
		env.Spawn("visit", func() {
			r, w := httptest.NewRequestWithContext(env.Background(), "GET", "http://"+page, nil), httptest.NewRecorder()
			r.Header.Set("Accept-Encoding", "br")
			r.Header.Set("Origin", "https://a.example")
			h.ServeHTTP(w, r)
			got = append(got, fmt.Sprintln(w.Code, s.lists, w.Header()["Retry-After"],
				w.Header()["Access-Control-Allow-Origin"] != nil))
		})
		if err := world.Run(time.Millisecond); err != nil {
			t.Fatal(err)
		}
	}
	for _, page := range []string{"blog/style.css", "blog/style.css", "blog/none", "blog/old/a", "other/"} {
		visit(page)
	}
	for range 6 { // the first five are still waiting when the test ends
		visit("blog/style.css")
	}
	want := []string{"200 1 [] true\n", "200 2 [] true\n", "404 3 [] true\n",
		"web 192.0.2.1:1234 blog old/a 301 \n", "301 3 [] true\n",
		"web 192.0.2.1:1234 other  404 NoSuchBucket\n", "404 3 [] false\n",
		"web 192.0.2.1:1234 blog  503 SlowDown\n", "503 3 [1] true\n"}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// FuzzPage: no request of a stranger makes a site fail, or sends a visitor to a host that its owner did not
// name.
//
//fuzz:strangers
func FuzzPage(f *testing.F) {
	f.Add("blog.web.example", "/docs?a=b", "Accept-Encoding", "br;q=0.5, gzip")
	f.Add("blog", "/style.css", "Accept-Encoding", "br;q=0.5, gzip, *;q=0")
	f.Add("BLOG.web.example:80", "/old/docs/", "Range", "bytes=0-1")
	f.Add("blog", "/archive/%2f", "If-None-Match", "*")
	f.Add("[::1]", "/moved", "Origin", "https://a.example")
	s := newFakeStore()
	h := New(Config{Env: silentEnv{}, Buckets: s, Objects: s.withOptions, S3: s, Domains: []string{"web.example"}})
	f.Fuzz(func(t *testing.T, host, target, header, value string) {
		u, err := url.ParseRequestURI(target)
		if err != nil || !strings.HasPrefix(target, "/") || h.bucketNameForHost(host) == "down" {
			return
		}
		r := httptest.NewRequest("GET", "/", nil)
		r.Host = host
		r.URL = u
		r.RequestURI = target
		r.Header.Set(header, value)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		to, err := url.Parse(w.Header().Get("Location"))
		if err != nil || w.Code >= 500 ||
			!slices.Contains([]string{"", "archive.example", "example.org"}, to.Host) {
			t.Errorf("%q: %d, to %q, %v", target, w.Code, w.Header().Get("Location"), err)
		}
	})
}

func TestParseAcceptEncoding(t *testing.T) {
	for text, want := range map[string][]float64{
		"":                     {0, 0, 0},
		"gzip":                 {0, 0, 1},
		"*":                    {1, 1, 1},
		"BR ; q=0.3, zstd;q=x": {0.3, 0, 0},
		"gzip;q=0,*;q=0.5":     {0.5, 0.5, 0},
	} {
		got := parseAcceptEncoding([]string{text})
		if list := []float64{got["br"], got["zstd"], got["gzip"]}; !slices.Equal(list, want) {
			t.Errorf("%q: %v, want %v", text, list, want)
		}
	}
}
