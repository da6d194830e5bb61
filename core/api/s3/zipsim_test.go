package s3_test

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"granary/core/api/s3"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/wire"
	simworld "granary/sim/world"
)

// zipCluster has three zones that are 50 ms apart, and a bucket whose files are downloaded from the second.
type zipCluster struct {
	*simworld.World
	t     *testing.T
	owner identity.Key
	files [][]byte // by name, which is the index
	rates *limit.ClientRateLimiter
}

// newZipCluster stores count files, of which the first is too large to be prefetched.
func newZipCluster(t *testing.T, count int, mutants ...string) *zipCluster {
	testtier.SkipSlow(t)
	o := simworld.ThreeZoneOptions(1, 50*time.Millisecond)
	o.Sched.Mutants = mutants
	w, err := simworld.New(o)
	c := &zipCluster{World: w, t: t, files: make([][]byte, count)}
	c.must(err)
	t.Cleanup(func() { w.Close() })
	c.must(w.FormCluster())
	c.owner, err = w.MakeBucket("photos")
	c.must(err)
	for i := range c.files {
		if c.files[i] = bytes.Repeat([]byte{byte(i)}, 8<<10); i == 0 {
			c.files[i] = make([]byte, 600<<10)
		}
		status, err := w.SendS3(0, c.owner, wire.Request{
			Method: "PUT",
			Target: fmt.Sprint("/photos/", i),
			Length: int64(len(c.files[i])),
			Body:   bytes.NewReader(c.files[i]),
		})
		if err != nil || status != http.StatusOK {
			t.Fatal(status, err)
		}
	}
	return c
}

func (c *zipCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func signerOf(k identity.Key) auth.Signer {
	return auth.Signer{Key: auth.KeyID(k.ID), Secret: auth.Secret(k.Secret)}
}

// zipClient is the connection of a download. While it is stalled, writes block until a deadline interrupts them.
type zipClient struct {
	*httptest.ResponseRecorder
	env                                  rt.Env
	stalled, interrupted, ended, aborted bool
}

func (c *zipClient) SetWriteDeadline(time.Time) error { c.interrupted = true; return nil }

func (c *zipClient) Write(p []byte) (int, error) {
	for c.stalled && !c.interrupted {
		if err := c.env.Sleep(c.env.Background(), 100*time.Millisecond); err != nil {
			return 0, err
		}
	}
	if c.interrupted {
		return 0, os.ErrDeadlineExceeded
	}
	return c.ResponseRecorder.Write(p)
}

func (c *zipCluster) startDownload(signer auth.Signer, stalled bool) *zipClient {
	m := c.Machines[1]
	signer.Region, signer.Service = simworld.Region, "s3"
	query, err := signer.Presign(&auth.Request{Method: "GET", Host: "sim", Path: "/photos", Query: "x-granary-zip"},
		c.Env.Wall(), 2*time.Second)
	c.must(err)
	d := &zipClient{ResponseRecorder: httptest.NewRecorder(), env: m.Env, stalled: stalled}
	h := s3.New(s3.Config{
		Env:     m.Env,
		Objects: s3.AdaptObjectStore(m.Node.Objects()),
		Buckets: m.Node.Buckets(),
		Keys:    m.Node.Identities(),
		Region:  simworld.Region,
		Rates:   c.rates,
	})
	m.Env.Go("download", func() {
		defer func() {
			v := recover()
			if d.ended, d.aborted = true, v == http.ErrAbortHandler; v != nil && !d.aborted {
				panic(v)
			}
		}()
		h.ServeHTTP(d, httptest.NewRequestWithContext(m.Env.Background(), "GET", "http://sim/photos?"+query, nil))
	})
	return d
}

// awaitArchive checks that a download delivers all files within the timeout, and returns how long it waited.
func (c *zipCluster) awaitArchive(d *zipClient, timeout time.Duration) time.Duration {
	c.t.Helper()
	start := c.Sched.Now()
	c.must(c.Sched.RunUntil(timeout, func() bool { return d.ended }))
	r, err := zip.NewReader(bytes.NewReader(d.Body.Bytes()), d.Result().ContentLength)
	c.must(err)
	for i, want := range c.files {
		if got, err := fs.ReadFile(r, fmt.Sprint(i)); err != nil || !bytes.Equal(got, want) {
			c.t.Fatalf("file %d differs: %v", i, err)
		}
	}
	return c.Sched.Now() - start
}

func (c *zipCluster) awaitAbort(d *zipClient, timeout time.Duration) {
	c.t.Helper()
	c.must(c.Sched.RunUntil(timeout, func() bool { return d.ended }))
	if !d.aborted || bytes.Contains(d.Body.Bytes(), []byte("PK\x05\x06")) {
		c.t.Fatalf("the download ended with status %d after %d bytes", d.Code, d.Body.Len())
	}
}

func TestZipAcrossZones(t *testing.T) {
	c := newZipCluster(t, 200)
	owner := signerOf(c.owner)
	t.Log("200 files took", c.awaitArchive(c.startDownload(owner, false), 2*time.Second))

	// The rate limit slows a download down, even beyond the lifetime of its URL, and it survives the loss of a zone.
	c.rates = limit.NewClientRateLimiter(c.Machines[1].Env, 20, 0)
	d := c.startDownload(owner, false)
	c.must(c.Sched.Run(4 * time.Second))
	if d.ended {
		t.Fatal("the rate limit did not delay the download")
	}
	c.Crash(c.Machines[0])
	c.awaitArchive(d, 30*time.Second)

	// Without a quorum, it fails.
	c.must(c.Sched.Run(time.Second))
	d = c.startDownload(owner, false)
	c.must(c.Sched.RunUntil(time.Minute, func() bool { return d.Flushed }))
	c.Crash(c.Machines[2])
	c.awaitAbort(d, time.Minute)
}

// A download ends soon after its authorization, although its client has stopped reading within an entry.
func TestZipIsRevoked(t *testing.T) {
	c := newZipCluster(t, 3)
	const lifetime = 5 * time.Second
	for _, cause := range []string{"link deleted", "link expired", "session expired"} {
		t.Log(cause)
		link := identity.Key{
			Parent:  c.owner.ID,
			Expires: c.Env.Wall().Add(time.Hour),
			Share:   &identity.Share{Bucket: "photos"},
		}
		var signer auth.Signer
		c.must(c.WithBucket("photos", func(ctx context.Context, s *bucket.Store, _ bucket.Bucket) (err error) {
			switch soon := c.Env.Wall().Add(lifetime); cause {
			case "session expired":
				session, err := s.Identities().IssueSession(c.owner,
					identity.Session{Use: identity.UseS3, Expires: soon})
				signer = signerOf(identity.Key{ID: session.ID, Secret: session.Secret})
				signer.Token = session.Token
				return err
			case "link expired":
				link.Expires = soon
			}
			link, err = s.Identities().PutKey(ctx, link)
			signer = signerOf(link)
			return err
		}))
		d := c.startDownload(signer, true)
		c.must(c.Sched.Run(lifetime / 2))
		if d.ended || d.Code != http.StatusOK {
			t.Fatalf("the download ended early, with status %d", d.Code)
		}

		if cause == "link deleted" {
			c.must(c.WithBucket("photos", func(ctx context.Context, s *bucket.Store, _ bucket.Bucket) error {
				return s.Identities().DeleteKey(ctx, link.ID)
			}))
		}
		c.awaitAbort(d, lifetime)
	}
}

// A new policy stops a download if it denies the file that is being sent, or one that has been prefetched.
func TestZipEntriesAreRechecked(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("zip: entries are not rechecked") {
		for _, file := range []string{"0", "2"} {
			c := newZipCluster(t, 3, mutant)
			d := c.startDownload(signerOf(c.owner), true)
			c.must(c.Sched.Run(time.Second))
			p, err := policy.Parse("photos", `{"Version":"2012-10-17","Statement":[{"Effect":"Deny",`+
				`"Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/`+file+`"}]}`)
			c.must(err)
			c.must(c.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
				return s.SetPolicy(ctx, b, p)
			}))
			c.must(c.Sched.Run(3 * time.Second))
			if d.aborted != (mutant == "") {
				t.Errorf("file %s, mutant %q: aborted = %v", file, mutant, d.aborted)
			}
		}
	}
}
