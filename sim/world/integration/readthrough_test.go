package integration

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/sim/world"
)

// newImportingBucket returns clients of the bucket photos, and of the bucket there, which is its source.
func newImportingBucket(t *testing.T) (here, there *client, e *externalStore) {
	t.Helper()
	w, here := newBucket(t, 1)
	key, err := w.MakeBucket("there")
	here.ok(err)
	e = &externalStore{w: w, fails: func(*http.Request) (int, bool) { return 0, false }}
	w.Outside["old.example.org"] = e
	here.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetImportSource(ctx, b, &bucket.ImportSource{
			Endpoint: "http://old.example.org",
			Bucket:   "there",
			Region:   world.Region,
			Key:      string(key.ID),
			Secret:   key.Secret,
		})
	}))
	return here, &client{t: t, w: w, key: key}, e
}

func TestReadThrough(t *testing.T) {
	here, there, e := newImportingBucket(t)
	there.do("PUT", "/there/a", []byte("abcdef"), "Content-Type", "text/x", "X-Amz-Meta-Color", "red")
	there.do("PUT", "/there/secret", []byte("s"), "X-Amz-Tagging", "kind=secret")
	const deny = `{"Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":
		"arn:aws:s3:::photos/*","Condition":{"StringEquals":{"s3:ExistingObjectTag/kind":"secret"}}}]}`
	const both = `<Delete><Object><Key>a</Key></Object><Object><Key>b</Key></Object></Delete>`
	sum := md5.Sum([]byte(both))
	for _, c := range []struct {
		request, body string // method, target and headers
		status        int
		has           string
	}{
		{request: "DELETE /photos", status: 409, has: "being imported"},
		{request: "GET /photos/a", status: 200, has: "abcdef"},
		{request: "HEAD /photos/a", status: 200, has: "x-amz-meta-color:[red]"},
		{request: "GET /photos/a Range bytes=-2", status: 206, has: "] ef"},
		{request: "GET /photos/a If-Match other", status: 412},
		{request: "GET /photos/a X-Granary-Read-Through off", status: 404},
		{request: "GET /photos/b", status: 404, has: "NoSuchKey"},
		{request: "GET /photos/a?tagging", status: 503, has: "not been imported"},
		{request: "PUT /photos/a If-None-Match *", body: "x", status: 503, has: "not been imported"},
		{request: "PUT /photos/b X-Amz-Copy-Source photos/a", status: 503, has: "not been imported"},
		{request: "PUT /photos/b If-None-Match *", body: "x", status: 200},
		{request: "PUT /photos/a", body: "newer", status: 200},
		{request: "DELETE /photos/a", status: 409, has: "after the import"},
		{
			request: "POST /photos?delete Content-Md5 " + base64.StdEncoding.EncodeToString(sum[:]),
			body:    both,
			status:  200,
			has:     "InvalidBucketState",
		},
		{request: "GET /photos/a", status: 200, has: "newer"},
		{request: "GET /photos/b", status: 404},
		{request: "GET /photos/secret", status: 200},
		{request: "PUT /photos?policy", body: deny, status: 204},
		{request: "GET /photos/secret", status: 403},
	} {
		words := strings.Fields(c.request)
		got := here.do(words[0], words[1], []byte(c.body), words[2:]...)
		text := fmt.Sprint(got.Header(), got.Body)
		if got.Code != c.status || !strings.Contains(text, c.has) {
			t.Errorf("%s: %d %s, want %d %s", c.request, got.Code, text, c.status, c.has)
		}
	}
	there.expectOnAllNodes("/there/a", []byte("abcdef"))
	e.fails = func(*http.Request) (int, bool) { return 403, false }
	here.expect(200, "GET", "/photos/a", nil)
	here.expect(503, "GET", "/photos/b", nil)
	here.expect(503, "GET", "/photos", nil)
	here.expect(503, "DELETE", "/photos/a", nil)
}

// A listing with read-through equals that of a bucket which has all objects, whatever the size of its pages.
func TestReadThroughListing(t *testing.T) {
	here, there, _ := newImportingBucket(t)
	here.expect(200, "PUT", "/all", nil)
	random := here.w.Sched.Rand("keys")
	for _, side := range []struct {
		*client
		path string
	}{
		{client: there, path: "/there/"},
		{client: here, path: "/photos/"},
	} {
		for range 25 {
			key := string("abc"[random.IntN(3)])
			for range random.IntN(4) {
				key += string("ab/-"[random.IntN(4)])
			}
			side.expect(200, "PUT", side.path+key, []byte(side.path))
			here.expect(200, "PUT", "/all/"+key, []byte(side.path))
		}
	}
	for _, query := range []string{"prefix=", "delimiter=/", "prefix=a&delimiter=b", "start-after=b"} {
		want := here.listAll("/all?list-type=2&" + query)
		for _, most := range []int{1, 3, 1000} {
			got := here.listAll(fmt.Sprintf("/photos?list-type=2&%s&max-keys=%d", query, most))
			if !slices.Equal(got, want) || len(got) == 0 {
				t.Errorf("%s, pages of %d:\n%q, want\n%q", query, most, got, want)
			}
		}
	}
}

// listAll returns the keys with their sizes, and the common prefixes, of all pages of a listing.
func (c *client) listAll(target string) (all []string) {
	for next := ""; ; {
		var page struct {
			Contents              []struct{ Key, Size string }
			Prefixes              []string `xml:"CommonPrefixes>Prefix"`
			NextContinuationToken string
		}
		c.ok(xml.Unmarshal(c.expect(200, "GET", target+next, nil).Body.Bytes(), &page))
		names := page.Prefixes
		for _, o := range page.Contents {
			names = append(names, o.Key+" "+o.Size)
		}
		slices.Sort(names)
		if all = append(all, names...); page.NextContinuationToken == "" {
			return all
		}
		next = "&continuation-token=" + url.QueryEscape(page.NextContinuationToken)
	}
}

// Only a bucket owner may write with read-through disabled. Running the import again does not change its
// start time.
func TestReadThroughOff(t *testing.T) {
	here, there, _ := newImportingBucket(t)
	there.expect(200, "PUT", "/there/a", nil)
	here.w.mustRun(t, time.Minute)
	here.ok(here.w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		again := *b.Source
		again.Since = 0
		if err := s.SetImportSource(ctx, b, &again); err != nil || again != *b.Source || again.Since == 0 {
			t.Errorf("since %d, then %d: %v", b.Source.Since, again.Since, err)
		}
		_, err := s.ChangeGrant(ctx, "photos", there.key.ID, func(g *bucket.Grant) { g.Write = true })
		return err
	}))
	there.expect(200, "PUT", "/photos/b", nil)
	put := func(c *client) int {
		return c.do("PUT", "/photos/a", nil, "If-None-Match", "*", "X-Granary-Read-Through", "off").Code
	}
	if writer, owner := put(there), put(here); writer != 403 || owner != 200 {
		t.Errorf("a writer gets %d, the owner %d", writer, owner)
	}
}

// Slow downloads leave connections available, and a single client's downloads leave 6 of 24 slots to other
// clients.
func TestReadThroughDownloads(t *testing.T) {
	here, there, e := newImportingBucket(t)
	there.expect(200, "PUT", "/there/a", []byte("a"))
	w := here.w
	now := 0
	most := 0
	e.fails = func(r *http.Request) (int, bool) {
		if r.Method == "GET" {
			now++
			most = max(most, now)
			here.ok(w.Machines[0].Env.Sleep(r.Context(), time.Second))
			now--
		}
		return 0, false
	}
	w.runAsClient(t, func(ctx context.Context) error {
		return rt.Each(ctx, w.Env, "get", 40, 40, func(ctx context.Context, _ int) error {
			rec := &answer{ResponseRecorder: httptest.NewRecorder(), env: w.Sched}
			err := here.ask(ctx, rec, "GET", &url.URL{Path: "/photos/a"}, nil, nil)
			if rec.Body.String() != "a" {
				t.Error(rec.Code, rec.Body)
			}
			return err
		})
	})
	if most != 18 {
		t.Errorf("%d downloads at once", most)
	}
}
