package s3test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/lifecycle"
	"github.com/minio/minio-go/v7/pkg/signer"

	k2v "granary/core/api/k2v/client"
	"granary/core/s3/auth"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantText(t *testing.T, got any, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(got), part) {
			t.Errorf("%q is missing from:\n%v", part, got)
		}
	}
}

// testClient sends signed requests, and does not retry them.
type testClient struct {
	cluster   *Cluster
	endpoint  string
	transport http.RoundTripper
}

func connect(c *Cluster, node int) testClient {
	return testClient{c, "http://" + Host, c.Transport(node)}
}

// newRequest takes the headers as pairs of names and values, and signs all of them.
func (c testClient) newRequest(method, key, body string, headers ...string) *http.Request {
	r, _ := http.NewRequest(method, c.endpoint+"/"+Bucket+"/"+key, strings.NewReader(body))
	r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	return signer.SignV4(*r, c.cluster.AccessKey, c.cluster.SecretKey, "", Region)
}

// send returns the status, the body and any error, as one text.
func (c testClient) send(method, key, body string, headers ...string) string {
	resp, err := c.transport.RoundTrip(c.newRequest(method, key, body, headers...))
	if err != nil {
		return "no response: " + err.Error()
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	return fmt.Sprintf("status %d [%s] %v", resp.StatusCode, data, err)
}

func newSDK(t testing.TB, c *Cluster, node int) *minio.Client {
	sdk, err := minio.New(Host, &minio.Options{
		Creds:        credentials.NewStaticV4(c.AccessKey, c.SecretKey, ""),
		Transport:    c.Transport(node),
		BucketLookup: minio.BucketLookupDNS,
	})
	must(t, err)
	return sdk
}

func randomText(size int) string {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(data)
	return string(data)
}

func TestEveryNodeIsReadyAtOnce(t *testing.T) {
	for _, o := range []Options{{Nodes: 1}, {Nodes: 2, Delay: 1}, {Nodes: 3, Delay: delayMax}, {Nodes: nodesMax}} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			c := New(t, o)
			if elapsed := time.Since(began); elapsed != 0 {
				t.Errorf("%+v: the start took %v", o, elapsed)
			}
			wantText(t, connect(c, o.Nodes-1).send("PUT", "k", "value"), "status 200")
			for node := range o.Nodes {
				wantText(t, connect(c, node).send("GET", "k", ""), "status 200 [value] <nil>")
			}
		})
	}
}

func TestInvalidOptions(t *testing.T) {
	_, err := Start(Options{
		Nodes:        10,
		Delay:        -1,
		Consistency:  "strong",
		LifecycleDay: time.Millisecond,
		Faults:       Faults{Crash: 5, SlowDown: math.NaN()},
	})
	wantText(t, err, "Nodes is 10, but must be between 1 and 9", "Delay is -1ns", "Consistency is strong",
		"LifecycleDay is 1ms", "Faults.Crash is 5", "Faults.SlowDown is NaN")
}

func TestSDK(t *testing.T) {
	Run(t, Options{}, 1, func(t *testing.T, c *Cluster) {
		sdk, ctx := newSDK(t, c, 0), t.Context()
		must(t, sdk.MakeBucket(ctx, "second", minio.MakeBucketOptions{}))
		buckets, err := sdk.ListBuckets(ctx)
		must(t, err)
		wantText(t, buckets, Bucket, "second")

		content := randomText(6 << 20)
		_, err = sdk.PutObject(ctx, "second", "a b+ü", strings.NewReader(content), int64(len(content)),
			minio.PutObjectOptions{PartSize: 5 << 20})
		must(t, err)
		link, err := sdk.PresignedGetObject(ctx, "second", "a b+ü", time.Hour, nil)
		must(t, err)
		for _, isValid := range []bool{true, false} {
			time.Sleep(59 * time.Minute)
			resp, err := (&http.Client{Transport: c.Transport(1)}).Get(link.String())
			must(t, err)
			if body, _ := io.ReadAll(resp.Body); (string(body) == content) != isValid {
				t.Errorf("at %v, the link returns %s", time.Now(), resp.Status)
			}
		}
	})
}

func TestK2V(t *testing.T) {
	Run(t, Options{}, 1, func(t *testing.T, c *Cluster) {
		items := k2v.Client{
			HTTP:     &http.Client{Transport: c.Transport(AnyNode)},
			Endpoint: "http://" + Host,
			Bucket:   Bucket,
			Region:   Region,
			Key:      auth.KeyID(c.AccessKey),
			Secret:   auth.Secret(c.SecretKey),
			Now:      time.Now,
		}
		token, err := items.Insert(t.Context(), "p", "s", "", k2v.Value("old"))
		must(t, err)
		var writer sync.WaitGroup
		writer.Go(func() {
			time.Sleep(10 * time.Second)
			items.Insert(t.Context(), "p", "s", token, k2v.Value("new"))
		})
		item, err := items.Poll(t.Context(), "p", "s", token, time.Minute)
		writer.Wait()
		wantText(t, fmt.Sprintf("%s %v", item.Values, err), "[new] <nil>")

		c.ThrottleNextRequest(nil)
		_, err = items.Read(t.Context(), "p", "s")
		wantText(t, err, "SlowDown")

		// A search uses POST, but is not a write.
		c.LoseNextResponse(nil)
		_, err = items.ReadBatch(t.Context(), []k2v.Search{{PK: "p"}})
		must(t, err)
		_, err = items.Insert(t.Context(), "p", "other", "", k2v.Value("x"))
		wantText(t, err, "connection reset")
	})
}

func TestSharedTime(t *testing.T) {
	Run(t, Options{}, 1, func(t *testing.T, c *Cluster) {
		client, began := connect(c, 0), time.Now()
		var group sync.WaitGroup
		for i := range 8 {
			group.Go(func() { wantText(t, client.send("PUT", fmt.Sprint(i), "x"), "status 200") })
		}
		synctest.Wait() // is still the application's to call
		group.Wait()
		if elapsed := time.Since(began); elapsed < 20*time.Millisecond || elapsed > 60*time.Millisecond {
			t.Errorf("eight simultaneous writes took %v, with round trips of 20ms", elapsed)
		}

		c.Partition(0)
		sdk, began := newSDK(t, c, 0), time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := sdk.StatObject(ctx, Bucket, "0", minio.StatObjectOptions{})
		if !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != time.Second {
			t.Errorf("a request with a timeout of 1s ended after %v with %v", time.Since(began), err)
		}
		wantText(t, c.History(), "-> no response yet", "client 2 stops waiting for HEAD /bucket/0")

		group.Go(func() {
			time.Sleep(8 * time.Second)
			c.Heal()
		})
		defer group.Wait()
		_, err = sdk.StatObject(t.Context(), Bucket, "0", minio.StatObjectOptions{})
		must(t, err)
	})
}

// putExpiringObjects writes objects that expire after 30 days.
func putExpiringObjects(t testing.TB, c *Cluster, count, size int) {
	rule := lifecycle.Rule{ID: "old", Status: "Enabled", Expiration: lifecycle.Expiration{Days: 30}}
	rules := &lifecycle.Configuration{Rules: []lifecycle.Rule{rule}}
	must(t, newSDK(t, c, 0).SetBucketLifecycle(t.Context(), Bucket, rules))
	client := connect(c, AnyNode)
	for i := range count {
		client.send("PUT", fmt.Sprint(i), randomText(size))
	}
}

func wantObjects(t *testing.T, c *Cluster, count int) {
	t.Helper()
	wantText(t, connect(c, AnyNode).send("GET", "?list-type=2", ""), fmt.Sprint("<KeyCount>", count, "<"))
}

func TestLifecycleAndGarbageCollection(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		Run(t, Options{Nodes: nodes}, 1, func(t *testing.T, c *Cluster) {
			countBlocks := func() (n int) {
				c.control("", func() { n = len(c.sim.Machines[0].Disk.Files()) })
				return n
			}
			putExpiringObjects(t, c, 3, 300<<10)
			time.Sleep(30 * day)
			wantObjects(t, c, 3)
			before := countBlocks()
			time.Sleep(2 * day)
			wantObjects(t, c, 0)
			for range 2 {
				time.Sleep(7 * day)
				wantObjects(t, c, 0)
			}
			if after := countBlocks(); before == 0 || after != 0 {
				t.Errorf("%d of %d blocks are left", after, before)
			}
		})
	}
}

func TestLifecycleDay(t *testing.T) {
	Run(t, Options{Nodes: 1, LifecycleDay: time.Second}, 1, func(t *testing.T, c *Cluster) {
		putExpiringObjects(t, c, 1, 1)
		wantObjects(t, c, 1)
		time.Sleep(35 * time.Second)
		wantObjects(t, c, 0)
	})
}

// With two slow disks, a write is on one replica for a long time before it is acknowledged.
func TestReadsAreMonotonicByDefault(t *testing.T) {
	for level, wantAnomaly := range map[string]bool{"": false, "read-after-write": true} {
		wentBack := false
		Run(t, Options{Consistency: level}, 5, func(t *testing.T, c *Cluster) {
			writer, reader := connect(c, AnyNode), connect(c, AnyNode)
			writer.send("PUT", "k", "0")
			c.SlowDisk(1, 100*time.Millisecond)
			c.SlowDisk(2, 100*time.Millisecond)
			var group sync.WaitGroup
			defer group.Wait()
			group.Go(func() {
				for n := range 9 {
					writer.send("PUT", "k", fmt.Sprint(n+1))
				}
			})
			previous := ""
			for range 50 {
				current := reader.send("GET", "k", "")
				wantText(t, current, "status 200")
				wentBack = wentBack || current < previous
				previous = current
			}
		})
		if wentBack != wantAnomaly {
			t.Errorf("level %q: a read went back: %v", level, wentBack)
		}
	}
}

func TestRequestBodies(t *testing.T) {
	Run(t, Options{Nodes: 1}, 1, func(t *testing.T, c *Cluster) {
		client := connect(c, 0)
		wantText(t, client.send("PUT", "empty", ""), "status 200")

		r := client.newRequest("PUT", "k", "short")
		r.ContentLength = 9
		_, err := client.transport.RoundTrip(r)
		wantText(t, err, "ContentLength is 9, but the body has 5 bytes")

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r.Body, _ = io.Pipe()
		_, err = client.transport.RoundTrip(r.WithContext(ctx))
		wantText(t, err, "deadline exceeded")
		wantText(t, client.send("GET", "k", ""), "status 404")
	})
}

func TestURL(t *testing.T) {
	c := New(t, Options{Delay: time.Millisecond})
	client := connectByURL(c, c.URL(AnyNode))
	c.LoseNextResponse(nil)
	wantText(t, client.send("PUT", "k", "abcd", "X-Amz-Meta-My-Key", "v"), "no response")
	c.BreakNextDownload(nil)
	wantText(t, client.send("GET", "k", ""), "status 200 [ab] unexpected EOF")

	// The client of net/http would hide the case of the headers.
	port, _ := strings.CutPrefix(client.endpoint, "http://127.0.0.1:")
	conn, err := net.Dial("tcp", "127.0.0.1:"+port)
	must(t, err)
	defer conn.Close()
	r := client.newRequest("GET", "k", "")
	r.Close = true
	must(t, r.Write(conn))
	raw, err := io.ReadAll(conn)
	must(t, err)
	wantText(t, string(raw), "x-amz-meta-my-key: v", "abcd")

	must(t, c.Close())
	wantText(t, client.send("GET", "k", ""), "no response")
	wantText(t, connect(c, 0).send("GET", "k", ""), "the cluster is closed")
}
