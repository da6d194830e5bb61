package integration

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	k2vclient "granary/core/api/k2v/client"
	"granary/core/node"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/table"
	"granary/netsim"
	"granary/sim/sched"
)

// tinyScanWorld returns a world in which a request scans only a few dead rows.
func tinyScanWorld(t *testing.T, delay time.Duration, mutants ...string) (*testWorld, *client) {
	t.Helper()
	o := threeNodes(netsim.Path{Delay: delay})
	o.Scan = table.ScanLimits{Rounds: 1, RunRows: 1}
	return withBucket(t, o, mutants...)
}

// hasNoItems runs the K2V step of a bucket deletion once, and reports whether it found the bucket empty.
func hasNoItems(ctx context.Context, n *node.Node, b bucket.BucketID) (bool, error) {
	next, err := n.K2VStore().CheckNoItems(ctx, b, nil, nil)
	if errors.Is(err, bucket.ErrBucketNotEmpty) {
		return false, nil
	}
	return next == nil && err == nil, err
}

// followPages returns the sorted keys and common prefixes on all pages of any S3 listing of the bucket photos, and
// the number of empty pages that the node has skipped. It fails the test if a truncated page is empty.
func (c *client) followPages(query string) (names []string, empty int) {
	c.t.Helper()
	params, err := url.ParseQuery(query)
	c.ok(err)
	for seen := map[string]bool{}; !seen[params.Encode()]; {
		seen[params.Encode()] = true
		var page struct {
			IsTruncated                                            bool
			NextMarker, NextContinuationToken                      string
			NextKeyMarker, NextVersionIdMarker, NextUploadIdMarker string

			Contents, Version, DeleteMarker, Upload, CommonPrefixes []struct{ Key, Prefix string }
		}
		response := c.expect(200, "GET", "/photos?"+params.Encode(), nil)
		c.ok(xml.Unmarshal(response.Body.Bytes(), &page))
		if response.Flushed { // the first skipped page has sent the XML declaration, and each further one a space
			_, rest, _ := strings.Cut(response.Body.String(), "?>\n")
			empty += 1 + strings.Index(rest, "<")
		}
		entries := slices.Concat(page.Contents, page.Version, page.DeleteMarker, page.Upload, page.CommonPrefixes)
		for _, e := range entries {
			names = append(names, cmp.Or(e.Key, e.Prefix))
		}
		if !page.IsTruncated {
			slices.Sort(names)
			return names, empty
		}
		if len(entries) == 0 {
			c.t.Errorf("the page of %s is empty and truncated", params.Encode())
		}
		for name, value := range map[string]string{
			"marker":             page.NextMarker,
			"key-marker":         page.NextKeyMarker,
			"continuation-token": page.NextContinuationToken,
			"version-id-marker":  page.NextVersionIdMarker,
			"upload-id-marker":   page.NextUploadIdMarker,
		} {
			if params.Del(name); value != "" {
				params.Set(name, value)
			}
		}
	}
	c.t.Fatalf("the listing does not advance beyond %s", params.Encode())
	return nil, 0
}

// followK2VPages is like followPages, for ReadBatch and ReadIndex.
func (c *client) followK2VPages(s k2vclient.Search) (all []string) {
	c.t.Helper()
	for {
		keys, next := c.readK2VPage(s)
		if all = append(all, keys...); next == "" {
			slices.Sort(all)
			return all
		}
		if s.Start != "" && (next == s.Start || next < s.Start != s.Reverse) {
			c.t.Fatalf("the search %+v continues at %q", s, next)
		}
		if len(keys) == 0 {
			c.t.Errorf("the page of %+v is empty and truncated", s)
		}
		s.Start = next
	}
}

// TestListingsContinueAfterEmptyPages has pages end inside a folder whose only live key comes last, inside a
// folder without live keys, and outside folders.
func TestListingsContinueAfterEmptyPages(t *testing.T) {
	live, folded := []string{"a/z", "c", "e/f"}, []string{"a/", "c", "e/"}
	dead := slices.Concat([]string{"a/"}, numberedKeys("a/", 0, 6), numberedKeys("b/", 0, 6), numberedKeys("d", 0, 6))
	for _, mutant := range sched.MutantsToTest("listing: a marker skips its common prefix") {
		wrong := false
		for query, load := range map[string]rowLoader{
			"":            loadObjects,
			"list-type=2": loadObjects,
			"versions":    loadVersions,
			"uploads":     loadUploads,
		} {
			w, c := tinyScanWorld(t, time.Millisecond, mutant)
			c.ok(w.SetVersioning("photos", bucket.Versioned))
			c.loadRows(load, false, live...)
			for range 3 { // so that pages also end between the versions or uploads of a key
				c.loadRows(load, true, dead...)
			}
			for delimiter, want := range map[string][]string{"": live, "/": folded} {
				got, empty := c.followPages(query + "&delimiter=" + delimiter)
				if !slices.Equal(got, want) || empty == 0 {
					wrong = true
					t.Logf("%q, delimiter %q: got %q and %d empty pages, want %q", query, delimiter, got, empty, want)
				}
			}
		}
		if wrong != (mutant != "") {
			t.Errorf("mutant %q: a listing was wrong: %v", mutant, wrong)
		}
	}
}

func TestK2VListingsContinueAfterEmptyPages(t *testing.T) {
	for pk, load := range map[string]rowLoader{"pk": loadItems, "": loadPartitions} {
		_, c := tinyScanWorld(t, time.Millisecond)
		live := []string{"a", "m", "n", "z"}
		c.loadRows(load, false, live...)
		c.loadRows(load, true, append(numberedKeys("b", 0, 80), numberedKeys("x", 0, 80)...)...)
		for _, s := range []k2vclient.Search{{PK: pk}, {PK: pk, Limit: 1}, {PK: pk, Reverse: true}} {
			if got := c.followK2VPages(s); !slices.Equal(got, live) {
				t.Errorf("%+v: got %q, want %q", s, got, live)
			}
		}

		// The store's own page is empty, so the endpoint has had to skip some.
		c.withItemStore(func(ctx context.Context, s *k2v.Store, b bucket.BucketID) error {
			if pk == "" {
				page, err := s.ReadIndex(ctx, b, k2v.KeyRange{Start: "b", Limit: 1})
				if !page.More || len(page.Partitions) > 0 {
					t.Errorf("the store's index page is not empty and truncated: %+v", page)
				}
				return err
			}
			found, err := s.ReadBatch(ctx, b, []k2v.Search{{PK: pk, KeyRange: k2v.KeyRange{Start: "b", Limit: 1}}})
			if err == nil && (!found[0].More || len(found[0].Items) > 0) {
				t.Errorf("the store's page is not empty and truncated: %+v", found[0])
			}
			return err
		})
		if got, _ := c.readK2VPage(k2vclient.Search{PK: pk, Start: "b", Limit: 1}); !slices.Equal(got, live[1:2]) {
			t.Errorf("partition key %q: the first key after the deleted ones is %q", pk, got)
		}
	}
}

// TestListingThatFailsLateIsAborted takes the quorum away while a listing skips empty pages. Clients would read any
// well-formed document after the status 200 as a listing without entries.
func TestListingThatFailsLateIsAborted(t *testing.T) {
	for query, load := range map[string]rowLoader{
		"":            loadObjects,
		"list-type=2": loadObjects,
		"versions":    loadVersions,
		"uploads":     loadUploads,
	} {
		w, c := tinyScanWorld(t, 10*time.Millisecond)
		c.ok(w.SetVersioning("photos", bucket.Versioned))
		c.loadRows(load, true, numberedKeys("old", 0, 30)...)
		w.Sched.After(100*time.Millisecond, func() {
			w.Crash(w.Machines[1])
			w.Crash(w.Machines[2])
		})
		a := c.do("GET", "/photos?"+query, nil)
		_, isMalformed := errors.AsType[*xml.SyntaxError](xml.Unmarshal(a.Body.Bytes(), new(struct{})))
		if a.Code != 200 || !a.isAborted || !isMalformed || elementText(a, "Code") != "ServiceUnavailable" {
			t.Errorf("%q: status %d, aborted: %v, body %q", query, a.Code, a.isAborted, a.Body)
		}
	}
}

func TestK2VListingThatFailsLateIsAborted(t *testing.T) {
	for pk, load := range map[string]rowLoader{"pk": loadItems, "": loadPartitions} {
		w, c := tinyScanWorld(t, 10*time.Millisecond)
		c.loadRows(load, true, numberedKeys("old", 0, 400)...)
		w.Sched.After(70*time.Millisecond, func() {
			w.Crash(w.Machines[1])
			w.Crash(w.Machines[2])
		})
		if _, _, err := c.tryK2VPage(k2vclient.Search{PK: pk, Limit: 1}); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("partition key %q: got %v, want a broken connection", pk, err)
		}
	}
}

// TestShortPagesOfVersionsMatchModel mixes objects from before versioning, null versions and other versions, deletes
// most of them, and compares the listings with the versions that must remain.
func TestShortPagesOfVersionsMatchModel(t *testing.T) {
	keys := []string{"a", "a/", "a/1", "a/2", "b", "c/1", "c/2", "c/3", "d", "e"}
	for seed := range uint64(4) {
		w, c := tinyScanWorld(t, time.Millisecond)
		r := rand.New(rand.NewPCG(seed, 0))
		var versions [][2]string
		for _, state := range []bucket.Versioning{bucket.Unversioned, bucket.Versioned, bucket.Suspended,
			bucket.Versioned} {
			if state != bucket.Unversioned {
				c.ok(w.SetVersioning("photos", state))
			}
			for range 9 {
				k := keys[r.IntN(len(keys))]
				id := cmp.Or(c.expect(200, "PUT", "/photos/"+k, nil).Header().Get("X-Amz-Version-Id"), "null")
				if !slices.Contains(versions, [2]string{k, id}) {
					versions = append(versions, [2]string{k, id})
				}
			}
		}
		want := map[string][]string{}
		for _, v := range versions {
			if r.IntN(4) > 0 {
				c.expect(204, "DELETE", "/photos/"+v[0]+"?versionId="+v[1], nil)
				continue
			}
			want[""] = append(want[""], v[0])
			name := strings.SplitAfter(v[0], "/")[0]
			if !strings.Contains(name, "/") || !slices.Contains(want["/"], name) {
				want["/"] = append(want["/"], name)
			}
		}
		for _, delimiter := range []string{"", "/"} {
			slices.Sort(want[delimiter])
			for _, maxKeys := range []int{1, 2, 1000} {
				query := fmt.Sprintf("versions&delimiter=%s&max-keys=%d", delimiter, maxKeys)
				if got, _ := c.followPages(query); !slices.Equal(got, want[delimiter]) {
					t.Errorf("seed %d, %s: got %q, want %q", seed, query, got, want[delimiter])
				}
			}
		}
	}
}

// missWrites runs write while the third node is down, and then makes that node part of every read quorum.
func (c *client) missWrites(write func()) {
	c.w.Crash(c.w.Machines[2])
	write()
	c.w.mustRun(c.t, 15*time.Second)
	c.w.Boot(c.w.Machines[2])
	c.w.mustRun(c.t, 15*time.Second)
	c.w.Crash(c.w.Machines[1])
}

// TestDigestsDoNotReviveDeletedKeys lists through a replica that missed the deletions in the other replica's runs.
func TestDigestsDoNotReviveDeletedKeys(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("listing: digests are not compared") {
		w, c := tinyScanWorld(t, time.Millisecond, mutant)
		c.ok(w.SetConsistency("photos", table.ReadAfterWrite)) // a monotonic listing would read the keys again
		keys := numberedKeys("old", 0, 10)
		c.loadRows(loadObjects, false, keys...)
		c.loadRows(loadItems, false, keys...)
		c.missWrites(func() {
			c.loadRows(loadObjects, true, keys...)
			c.withItemStore(func(ctx context.Context, s *k2v.Store, b bucket.BucketID) error {
				_, err := s.DeleteBatch(ctx, b, []k2v.Search{{PK: "pk"}})
				return err
			})
		})
		objects, _ := c.followPages("list-type=2")
		items := c.followK2VPages(k2vclient.Search{PK: "pk"})
		if revived := mutant != ""; len(objects) > 0 != revived || len(items) > 0 != revived {
			t.Errorf("mutant %q: listed the objects %q and the items %q", mutant, objects, items)
		}
	}
}

// TestPageDigestsDoNotHideNewerRows lists at a replica that has as many rows as the others, but in older states.
func TestPageDigestsDoNotHideNewerRows(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("listing: any digest matches") {
		_, c := withBucket(t, threeNodes(netsim.Path{Delay: time.Millisecond}), mutant)
		c.expect(200, "PUT", "/photos/k", []byte("old"))
		c.loadRows(loadItems, false, "deleted", "kept")
		c.missWrites(func() {
			c.expect(200, "PUT", "/photos/k", []byte("newer"))
			c.withItemStore(func(ctx context.Context, s *k2v.Store, b bucket.BucketID) error {
				_, err := s.DeleteBatch(ctx, b, []k2v.Search{{PK: "pk", KeyRange: k2v.KeyRange{End: "kept"}}})
				return err
			})
		})

		stale := c.from(2)
		for _, query := range []string{"list-type=2", "versions"} {
			size := elementText(stale.expect(200, "GET", "/photos?"+query, nil), "Size")
			if (size != "5") != (mutant != "") {
				t.Errorf("mutant %q: %s lists an object of %s bytes", mutant, query, size)
			}
		}
		if items := stale.followK2VPages(k2vclient.Search{PK: "pk"}); (len(items) != 1) != (mutant != "") {
			t.Errorf("mutant %q: listed the items %q", mutant, items)
		}
	}
}

// TestListingAdvancesOnSlowLinks uses the limits of production. A replica lacks more tombstones than its link can
// carry within the timeout of a read, so digests do not help.
func TestListingAdvancesOnSlowLinks(t *testing.T) {
	w, c := withBucket(t, threeNodes(netsim.Path{Delay: time.Millisecond, Bandwidth: 1e6}))
	c.loadRows(loadObjects, false, "z")
	c.missWrites(func() { c.loadRows(loadObjects, true, numberedKeys(strings.Repeat("k", 1000), 0, 1500)...) })
	for _, level := range []table.Consistency{table.ReadAfterWrite, table.Monotonic} {
		c.ok(w.SetConsistency("photos", level))
		stale, began := c.from(2), w.Sched.Now()
		stale.silenceMax = 15 * time.Second // the shortest timeout of a client
		if got, empty := stale.followPages("list-type=2"); !slices.Equal(got, []string{"z"}) || empty == 0 {
			t.Errorf("%v: got %.20q and %d empty pages", level, got, empty)
		}
		t.Logf("%v: the listing took %v", level, w.Sched.Now()-began)
	}
}

// deleteBucketWithRetries repeats DeleteBucket at one node after another while the status is 503.
func (c *client) deleteBucketWithRetries() (status, attempts int) {
	for status = 503; status == 503 && attempts < 10; attempts++ {
		status = c.from(attempts%3).do("DELETE", "/photos", nil).Code
	}
	return status, attempts
}

func TestDeleteBucketKeepsItsProgress(t *testing.T) {
	for _, test := range []struct {
		name string
		load rowLoader
		live []string
		want int
	}{
		{name: "objects", load: loadObjects, want: 204},
		{name: "objects", load: loadObjects, live: []string{"z"}, want: 409},
		{name: "items", load: loadItems, want: 204},
		{name: "items", load: loadItems, live: []string{"z"}, want: 409},
		{name: "uploads", load: loadUploads, live: []string{"z"}, want: 204},
	} {
		_, c := tinyScanWorld(t, 200*time.Millisecond)
		for keys := range slices.Chunk(numberedKeys("old", 0, 120), 20) {
			c.loadRows(test.load, true, keys...)
		}
		c.loadRows(test.load, false, test.live...)
		if status, attempts := c.deleteBucketWithRetries(); status != test.want || attempts < 2 {
			t.Errorf("%s %q: status %d after %d attempts, want %d after several",
				test.name, test.live, status, attempts, test.want)
		}
	}
}

// TestAbandonedDeletionForgetsItsProgress writes an object behind the cursor of a deletion whose lock has expired.
// In some runs, a retry crashed after it had changed the lock's register but before it wrote the lock's row.
func TestAbandonedDeletionForgetsItsProgress(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("bucket: deletion progress outlives the lock") {
		for _, crashAfter := range []time.Duration{0, 1150 * time.Millisecond} {
			w, c := tinyScanWorld(t, 200*time.Millisecond, mutant)
			c.loadRows(loadObjects, true, numberedKeys("old", 0, 60)...)
			c.expect(503, "DELETE", "/photos", nil)
			if m, b := w.Machines[1], w.bucketOf(t, "photos"); crashAfter > 0 {
				m.Env.Go("delete", func() { _ = m.Node.Buckets().Delete(m.Env.Background(), b) })
				w.mustRun(t, crashAfter)
				w.Crash(m)
				w.mustRun(t, time.Second)
				w.Boot(m)
			}
			w.mustRun(t, 10*time.Minute)
			c.expect(200, "PUT", "/photos/a", nil)
			if status, _ := c.deleteBucketWithRetries(); status == 409 != (mutant == "") {
				t.Errorf("mutant %q: deleting a bucket with an object: status %d", mutant, status)
			}
		}
	}
}
