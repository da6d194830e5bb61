package admin_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/contentapi"
	"granary/core/lib/hlc"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/table"
	"granary/sim/world"
)

const (
	purgePath      = "/v1/buckets/photos/purge"
	versioningPath = "/v1/buckets/photos/versioning"
)

var allPurgeSteps = []string{contentapi.PurgeOldVersions, contentapi.PurgeObjects, contentapi.PurgeItems,
	contentapi.PurgeEmptyBucket}

// planPurge returns the plan for the bucket photos, at a time that differs from that of every write.
func (w *cluster) planPurge() (plan contentapi.PurgePlan) {
	w.t.Helper()
	w.wait(time.Second)
	w.must("GET", purgePath, "", &plan)
	w.wait(time.Second)
	return plan
}

// purge performs all pages of the steps. It returns their total, and the response that has ended them early, if any.
func (w *cluster) purge(plan contentapi.PurgePlan, steps ...string) (total contentapi.PurgeResult, failure string) {
	w.t.Helper()
	for _, step := range steps {
		request := contentapi.PurgeRequest{PurgeTarget: plan.PurgeTarget, Step: step}
		for more := true; more; more = request.From != "" {
			var page contentapi.PurgeResult
			body, _ := json.Marshal(request)
			if code, text := w.do("POST", purgePath, string(body), &page); code != http.StatusOK {
				return total, text
			}
			total.Deleted += page.Deleted
			total.Bytes += page.Bytes
			total.Locked += page.Locked
			request.From = page.Next
		}
	}
	return total, ""
}

// write puts objects into the bucket photos. A key with a minus in front is deleted instead.
func (w *cluster) write(keys string) {
	w.t.Helper()
	for _, key := range strings.Fields(keys) {
		method, body := "PUT", "data"
		if key[0] == '-' {
			method, body = "DELETE", ""
		}
		if code, text := w.do(method, s3Path("/photos/"+strings.TrimPrefix(key, "-")), body, nil); code >= 300 {
			w.t.Fatalf("%s %s: %d %s", method, key, code, text)
		}
	}
}

// expectVersions checks the versions of the bucket photos, in the notation of write.
func (w *cluster) expectVersions(want string) {
	w.t.Helper()
	var got []string
	listing := w.must("GET", s3Path("/photos?versions"), "", nil)
	for _, m := range regexp.MustCompile(`<(Version|DeleteMarker)>.*?<Key>(\w+)`).FindAllStringSubmatch(listing, -1) {
		got = append(got, map[string]string{"DeleteMarker": "-"}[m[1]]+m[2])
	}
	if strings.Join(got, " ") != want {
		w.t.Errorf("the bucket has the versions %q, want %q", got, want)
	}
}

// The purge keeps the current objects, and the versions that were current when the operator saw its plan.
func TestPurgeOldVersions(t *testing.T) {
	w := newCluster(t)
	w.write("unversioned")
	w.must("PUT", versioningPath, `{"enabled":true}`, nil)
	w.write("current gone -gone late unversioned" + strings.Repeat(" many", 205))

	plan := w.planPurge()
	w.write("-late")
	total, failure := w.purge(plan, contentapi.PurgeOldVersions)
	if want := (contentapi.PurgeResult{Deleted: 206, Bytes: 824}); total != want || failure != "" {
		t.Errorf("got %+v %s, want %+v", total, failure, want)
	}
	w.expectVersions("current -late late many unversioned")
}

// In every state of versioning, the bucket goes with its objects, K2V items and uploads.
func TestPurgeDeletesBucket(t *testing.T) {
	for _, states := range [][]bool{{}, {true}, {true, false}} {
		w := newCluster(t)
		w.write("a b")
		for _, enabled := range states {
			w.must("PUT", versioningPath, fmt.Sprintf(`{"enabled":%t}`, enabled), nil)
			w.write("a c -c d")
		}
		w.must("POST", s3Path("/photos/upload?uploads"), "", nil)
		w.run(func(ctx context.Context) {
			b, err := w.Machines[0].Node.Buckets().ByName(ctx, "photos")
			for i := 0; i < 3 && err == nil; i++ {
				key := k2v.Key{Bucket: b.ID, PK: fmt.Sprint(i % 2), SK: fmt.Sprint(i)}
				write := k2v.Write{Key: key, Value: k2v.Value{Bytes: []byte("v")}}
				_, err = w.Machines[0].Node.K2VStore().Insert(ctx, write)
			}
			if err != nil {
				t.Error(err)
			}
		})

		// An object that the plan does not describe is kept, and so is its bucket.
		plan := w.planPurge()
		w.write("late")
		if _, failure := w.purge(plan, allPurgeSteps...); !strings.Contains(failure, "bucket_not_empty") {
			t.Errorf("versioning %v: got %q", states, failure)
		}
		w.expectVersions("late")

		_, failure := w.purge(w.planPurge(), allPurgeSteps...)
		if code, _ := w.do("GET", "/v1/buckets/photos", "", nil); failure != "" || code != http.StatusNotFound {
			t.Errorf("versioning %v: the bucket remains: %d %s", states, code, failure)
		}
	}
}

func TestPurgeSparesLaterBucketOfSameName(t *testing.T) {
	w := newCluster(t)
	plan := w.planPurge()
	plan.Before = plan.Before.Add(time.Hour) // so that only the ID protects the objects
	w.must("DELETE", "/v1/buckets/photos", "", nil)
	w.must("POST", "/v1/buckets", `{"name":"photos"}`, nil)
	w.must("PUT", versioningPath, `{"enabled":true}`, nil)
	w.write("a a")

	withoutID := plan
	withoutID.BucketID = ""
	for _, step := range allPurgeSteps {
		if _, failure := w.purge(plan, step); !strings.Contains(failure, "no_such_bucket") {
			t.Errorf("%s with the former ID: got %q", step, failure)
		}
		if _, failure := w.purge(withoutID, step); !strings.Contains(failure, "specify bucket_id") {
			t.Errorf("%s without an ID: got %q", step, failure)
		}
	}
	w.expectVersions("a a")
}

func TestPurgeBypassesNoLock(t *testing.T) {
	w := newCluster(t)
	w.must("PUT", "/v1/buckets/photos/object-lock", `{"confirm":true}`, nil)
	w.write("free free")
	until := w.Machines[0].Env.Wall().Add(time.Hour).Format(time.RFC3339)
	for key, mode := range map[string]string{"compliance": "COMPLIANCE", "governance": "GOVERNANCE", "held": ""} {
		for range 2 {
			w.write(key)
			setting, body := "?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>"
			if mode != "" {
				setting = "?retention"
				body = fmt.Sprintf("<Retention><Mode>%s</Mode><RetainUntilDate>%s</RetainUntilDate></Retention>",
					mode, until)
			}
			w.must("PUT", s3Path("/photos/"+key+setting), body, nil)
		}
	}
	w.write("-held")

	plan := w.planPurge()
	total, failure := w.purge(plan, allPurgeSteps...)
	if !plan.ObjectLock || total.Deleted != 2 || total.Locked != 6 || !strings.Contains(failure, "bucket_not_empty") {
		t.Errorf("got %+v, %+v and %q", plan, total, failure)
	}
	w.expectVersions("compliance compliance governance governance -held held held")
}

// Only the scope admin purges or transfers a bucket. The requests that others can send still refuse a full bucket.
func TestPurgeNeedsAdminScope(t *testing.T) {
	w := newCluster(t)
	w.write("a")
	body, _ := json.Marshal(contentapi.PurgeRequest{PurgeTarget: w.planPurge().PurgeTarget, Step: "objects"})
	send := func(scope, method, path, body string) int {
		r := httptest.NewRequest(method, path, strings.NewReader(body))
		r.Header.Set("Authorization", "Bearer "+w.tokens[scope])
		return w.serve(w.api().WithTokenAuth(), r).Code
	}
	got := fmt.Sprint(send("keys", "GET", purgePath, ""), send("keys", "POST", purgePath, string(body)),
		send("keys", "PUT", "/v1/buckets/photos/owner", `{"owner":"a"}`),
		send("admin", "DELETE", "/v1/buckets/photos", ""), send("admin", "DELETE", s3Path("/photos"), ""))
	if want := "403 403 403 409 409"; got != want {
		t.Errorf("got the statuses %s, want %s", got, want)
	}
	w.expectVersions("a")

	send("admin", "POST", purgePath, string(body))
	w.expectVersions("")
}

// A mail bucket can be neither purged nor given away, and no bucket can become one.
func TestPurgeAndTransferRefuseMailBuckets(t *testing.T) {
	w := newCluster(t)
	var mail bucket.Bucket
	w.run(func(ctx context.Context) {
		var err error
		if mail, err = w.Machines[0].Node.Buckets().Create(ctx, "mail-1", "granary-mail"); err != nil {
			t.Error(err)
		}
		if _, err = w.Machines[0].Node.Buckets().Transfer(ctx, "photos", "granary-mail"); err == nil {
			t.Error("a bucket was given to the mail server")
		}
	})
	deletion := fmt.Sprintf(`{"bucket_id":"%s","before":"2100-01-01T00:00:00Z","step":"bucket"}`, mail.ID)
	requests := [][3]string{{"GET", "purge"}, {"POST", "purge", deletion}, {"PUT", "owner", `{"owner":"a"}`}}
	for _, request := range requests {
		code, text := w.do(request[0], "/v1/buckets/mail-1/"+request[1], request[2], nil)
		if code == http.StatusOK || !strings.Contains(text, "the mail server") {
			t.Errorf("%s: %d %s", request, code, text)
		}
	}
}

func TestPurgePlanNamesReplication(t *testing.T) {
	w := newCluster(t)
	w.run(func(ctx context.Context) {
		store := w.Machines[0].Node.Buckets()
		b, _ := store.ByName(ctx, "photos")
		source := &bucket.ImportSource{Endpoint: "http://source", Bucket: "old", Key: "k", Secret: "s"}
		if err := store.SetImportSource(ctx, b, source); err != nil {
			t.Error(err)
		}
	})
	if _, text := w.do("GET", purgePath, "", nil); !strings.Contains(text, "is being imported") {
		t.Errorf("during an import: %s", text)
	}
	w.must("DELETE", "/v1/buckets/photos/read-through", "", nil)

	w.must("POST", "/v1/buckets", `{"name":"copy"}`, nil)
	w.Outside["target"], w.Outside["items"] = w.Machines[0].Node.S3(), w.Machines[0].Node.K2V()
	for _, test := range []struct {
		deletions               bool
		k2v, objectsTo, itemsTo string
	}{
		{},
		{deletions: true, objectsTo: "http://target/copy/"},
		{k2v: "http://items", itemsTo: "http://items/copy"},
	} {
		body, _ := json.Marshal(bucketapi.ReplicationTarget{
			Endpoint:    "http://target",
			Bucket:      "copy",
			Region:      world.Region,
			Key:         "GKA",
			Secret:      aSecret,
			Deletions:   test.deletions,
			K2VEndpoint: test.k2v,
		})
		earlier := w.planPurge()
		w.must("PUT", "/v1/buckets/photos/replication", string(body), nil)
		plan := w.planPurge()
		if plan.ObjectsReplicatedTo != test.objectsTo || plan.ItemsReplicatedTo != test.itemsTo {
			t.Errorf("%+v: got %+v", test, plan)
		}

		// The operator has confirmed only the destinations that the plan named.
		_, failure := w.purge(earlier, contentapi.PurgeObjects)
		if isNew := test.objectsTo+test.itemsTo != ""; strings.Contains(failure, "did not name") != isNew {
			t.Errorf("%+v: a purge with an earlier plan got %q", test, failure)
		}
		if _, failure := w.purge(plan, contentapi.PurgeObjects); failure != "" {
			t.Errorf("%+v: a purge with the current plan got %q", test, failure)
		}
	}
}

// After a restart, or beside a fast clock, timestamps are ahead of the wall clock, and many share one millisecond.
func TestPurgeWithTimestampsAhead(t *testing.T) {
	w := newCluster(t)
	w.must("PUT", versioningPath, `{"enabled":true}`, nil)
	for _, m := range w.Machines {
		m.Node.Clock().MergeBounded(hlc.At(m.Env.Wall().Add(30 * time.Second)))
	}
	w.write("early early late")
	plan := w.planPurge()
	w.write("late")
	w.purge(plan, contentapi.PurgeOldVersions, contentapi.PurgeObjects)
	w.expectVersions("late late")
}

// The purge itself leaves more deleted keys than the deletion of the bucket can check in one request.
func TestPurgeDeletesLargeBucket(t *testing.T) {
	o := options(3, "here@paris", "there@lyon", "third@lille")
	o.Topology.Between.Delay = 200 * time.Millisecond
	o.Scan = table.ScanLimits{Rounds: 1, RunRows: 1}
	w := startNodes(t, o).form()
	for i := range 120 {
		w.write(fmt.Sprint("old", i))
	}

	total, failure := w.purge(w.planPurge(), allPurgeSteps...)
	if code, _ := w.do("GET", "/v1/buckets/photos", "", nil); failure != "" || code != http.StatusNotFound {
		t.Errorf("the bucket remains after %+v: %d %s", total, code, failure)
	}
}
