package integration

import (
	"bytes"
	"context"
	"mime/multipart"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/check"
	"granary/sim/world"
)

// eventReceiver is a webhook that records events, or never answers while it hangs.
type eventReceiver struct {
	w      *testWorld
	hangs  bool
	events check.EventLog
}

func (er *eventReceiver) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	if er.hangs {
		_ = er.w.Env.Sleep(r.Context(), time.Hour)
		panic(http.ErrAbortHandler)
	}
	if err := er.events.Record(r.Body); err != nil {
		panic(err)
	}
}

// expect checks the names and keys of the events that have arrived since the last call.
func (er *eventReceiver) expect(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for _, e := range er.events["photos"] {
		got = append(got, e.Name+" "+e.Key)
	}
	if clear(er.events); !slices.Equal(got, want) {
		t.Errorf("received %q, want %q", got, want)
	}
}

// subscribe defines a shared webhook for each name, and sends all events of the bucket photos to each.
func (c *client) subscribe(names ...string) (all []*eventReceiver) {
	c.t.Helper()
	doc := ""
	for _, name := range names {
		h := &eventReceiver{w: c.w, events: check.EventLog{}}
		c.w.Outside[name], all = h, append(all, h)
		code, text := sendAdminRequest(c.t, c.w, 1, "PUT", "/v1/webhooks/"+name, `{"url":"http://`+name+`/"}`, nil)
		if code != 200 {
			c.t.Fatal(code, text)
		}
		doc += "<QueueConfiguration><Queue>arn:aws:sqs:::" + name + "</Queue><Event>s3:ObjectCreated:*</Event>" +
			"<Event>s3:ObjectRemoved:*</Event><Event>s3:ObjectTagging:*</Event>" +
			"<Event>s3:LifecycleExpiration:*</Event></QueueConfiguration>"
	}
	c.expect(200, "PUT", "/photos?notification", []byte("<NotificationConfiguration>"+doc+
		"</NotificationConfiguration>"))
	return all
}

// TestHangingWebhookDelaysNoOther checks that a webhook that never answers delays no other webhook of the bucket,
// that the status of another node warns of it, and that it receives its backlog when it recovers.
func TestHangingWebhookDelaysNoOther(t *testing.T) {
	w, c := newBucket(t, 12)
	hooks := c.subscribe("dead", "alive")
	hooks[0].hangs = true
	c.expect(200, "PUT", "/photos/a", content(1))
	w.mustRun(t, 8*time.Second)
	hooks[1].expect(t, "ObjectCreated:Put a")
	c.expect(204, "DELETE", "/photos/a", nil)
	w.mustRun(t, 3*time.Second)
	hooks[1].expect(t, "ObjectRemoved:Delete a")
	w.mustRun(t, 5*time.Minute)
	for at := range w.Machines {
		if !hasWarning(t, w, at, "webhook dead of bucket photos is 5m") || hasWarning(t, w, at, "alive") {
			t.Errorf("node %d does not warn of exactly the dead webhook", at)
		}
	}
	hooks[0].hangs = false
	w.mustRun(t, 4*time.Minute)
	hooks[0].expect(t, "ObjectCreated:Put a", "ObjectRemoved:Delete a")
	if hasWarning(t, w, 0, "webhook") {
		t.Error("the warning outlasts the backlog")
	}
}

// TestInterruptedNotificationChangeIsCompleted checks that the cluster enables the feed of a stored rule, and
// disables a feed without a rule, if the node that changed the rules failed before doing so.
func TestInterruptedNotificationChangeIsCompleted(t *testing.T) {
	w, c := newBucket(t, 13)
	hook := c.subscribe("hook")[0]
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetConsumers(ctx, b, func(bucket.ChangeConsumers) bucket.ChangeConsumers { return bucket.Notifier })
	}))
	w.mustRun(t, time.Minute)
	c.expect(200, "PUT", "/photos/a", content(1))
	w.mustRun(t, 5*time.Second)
	hook.expect(t, "ObjectCreated:Put a")
	b := w.bucketOf(t, "photos")
	enabled, err := w.anyRunningMachine().Node.Buckets().ConsumersOf(b.ID)
	if err != nil || enabled != b.NotificationFeeds() {
		t.Errorf("enabled feeds %b, want %b: %v", enabled, b.NotificationFeeds(), err)
	}
}

// postForm uploads an object with an anonymous form, which the bucket's policy is changed to allow.
func (c *client) postForm(key string) {
	c.t.Helper()
	c.ok(c.w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		p, err := policy.Parse("photos", `{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:PutObject",`+
			`"Resource":"arn:aws:s3:::photos/*"}]}`)
		if err != nil {
			return err
		}
		return s.SetPolicy(ctx, b, p)
	}))
	c.w.mustRun(c.t, time.Second)
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	c.ok(form.WriteField("key", key))
	c.ok(form.WriteField("file", "x"))
	c.ok(form.Close())
	anonymous := *c
	anonymous.key = identity.Key{}
	if a := anonymous.do("POST", "/photos", body.Bytes(), "Content-Type", form.FormDataContentType()); a.Code != 204 {
		c.t.Fatal(a.Code, a.Body)
	}
}

// TestEventNames checks that events are named as in S3 after the request that caused them, and not after an
// earlier request on the same object.
func TestEventNames(t *testing.T) {
	for _, versioned := range []bool{false, true} {
		topology := presetTopology(t, "3dc-100ms-flat")
		topology.Nodes = oneOfEachZone(topology.Nodes)
		o := world.DefaultOptions(14, topology)
		o.LifecycleDay = lifecycle.DayLength(15 * time.Second)
		w, c := withBucket(t, o)
		if versioned {
			c.ok(w.SetVersioning("photos", bucket.Versioned))
		}
		hook := c.subscribe("hook")[0]
		c.postForm("form")
		id := textBetween(c.expect(200, "POST", "/photos/parts?uploads", nil).Body.String(), "<UploadId>", "<")
		etag := c.expect(200, "PUT", "/photos/parts?partNumber=1&uploadId="+id, content(7)).Header().Get("ETag")
		c.expect(200, "POST", "/photos/parts?uploadId="+id, []byte("<CompleteMultipartUpload><Part><PartNumber>1"+
			"</PartNumber><ETag>"+etag+"</ETag></Part></CompleteMultipartUpload>"))
		made := c.do("PUT", "/photos/copy", nil, "X-Amz-Copy-Source", "photos/parts")
		version := made.Header().Get("X-Amz-Version-Id")
		c.lock("/photos/copy?tagging", "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>")
		c.expect(204, "DELETE", "/photos/copy?tagging", nil)
		c.expect(204, "DELETE", strings.TrimSuffix("/photos/copy?versionId="+version, "?versionId="), nil)
		w.mustRun(t, 10*time.Second)
		hook.expect(t, "ObjectCreated:Post form", "ObjectCreated:CompleteMultipartUpload parts",
			"ObjectCreated:Copy copy", "ObjectTagging:Put copy", "ObjectTagging:Delete copy",
			"ObjectRemoved:Delete copy")

		c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			return s.SetLifecycle(ctx, b, lifecycle.Rules{{
				Filter:         lifecycle.Filter{Prefix: "form"},
				Days:           1,
				NoncurrentDays: 1,
			}})
		}))
		w.mustRun(t, 2*time.Minute)
		if versioned { // the marker, then the object's version, and finally the marker itself
			hook.expect(t, "LifecycleExpiration:DeleteMarkerCreated form", "LifecycleExpiration:Delete form",
				"LifecycleExpiration:Delete form")
		} else {
			hook.expect(t, "LifecycleExpiration:Delete form")
		}
	}
}
