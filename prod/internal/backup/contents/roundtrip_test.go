package contents_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/prod/internal/backup/contents"
	"granary/sim/model"
	"granary/sim/model/checker"
	"granary/sim/model/driver"
	"granary/sim/model/generator"
	"granary/sim/testtier"
	"granary/sim/world"
)

func expectEqual[T any](t *testing.T, subject string, want, got T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", subject, diff)
	}
}

// faultyClient sends each request to a random node. It abandons some, truncates some responses, and cuts the power of
// some nodes during the request.
type faultyClient struct {
	*cluster
	random *rand.Rand
}

func (faultyClient) String() string { return "a random node" }

func (f faultyClient) Send(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	m := f.message(driver.Admin, r.Method+" "+r.URL.RequestURI(), string(body))
	m.Node = f.random.IntN(len(f.Machines))
	clients, fault := *f.clients, f.random.IntN(30)
	delay := time.Duration(1+f.random.IntN(12_000)) * time.Microsecond
	if fault < 4 {
		clients.Timeout = delay
	} else if machine := f.Machines[m.Node]; fault == 4 && r.Method == http.MethodPost {
		f.Sched.After(delay, func() {
			if !machine.Down() {
				f.Crash(machine)
				f.Sched.After(100*time.Millisecond, func() { f.BootIfDown(machine) })
			}
		})
	}
	reply, err := clients.Send(m)
	if err != nil {
		return nil, err
	}
	if fault > 26 {
		reply.Body = reply.Body[:f.random.IntN(len(reply.Body))]
	}
	return &http.Response{StatusCode: reply.Status, Body: io.NopCloser(bytes.NewReader(reply.Body))}, nil
}

func (c *cluster) faultyBucket(name string) contents.Bucket {
	b := c.bucket(name)
	b.Client = faultyClient{c, c.Sched.Rand("faulty client")}
	return b
}

// checkRoundTrip copies all buckets despite faults, and compares the copies with them.
func checkRoundTrip(t *testing.T, from, to *cluster) (saved []backup) {
	names := regexp.MustCompile("<Name>(.*?)<").FindAllStringSubmatch(string(from.s3("GET /", "").Body), -1)
	for _, name := range names {
		saved = append(saved, copyBucket(from, to, name[1]))
	}
	to.finishRestore()
	for i, name := range names {
		compareBucket(t, from, to, name[1], saved[i])
	}
	return saved
}

// restrictBucket sets a quota and, with object lock, a default retention, both of which an exact restore must ignore.
// The admin API refuses such changes during a restore.
func (c *cluster) restrictBucket(name string) {
	m := c.Machines[0]
	err := errors.New("the settings were not changed in time")
	m.Env.Go("restrict bucket", func() {
		ctx, buckets := m.Env.Background(), m.Node.Buckets()
		b, failed := buckets.ByName(ctx, name)
		if failed == nil && b.ObjectLock != nil {
			failed = buckets.SetObjectLock(ctx, b, bucket.ObjectLock{Mode: bucket.Compliance, Days: 9})
		}
		if failed == nil {
			_, failed = buckets.SetQuota(ctx, b, func(q *bucket.Quota) { q.Bytes = 1 })
		}
		err = failed
	})
	c.must(c.Sched.Run(5 * time.Second))
	c.must(err)
}

// copyBucket saves and restores a bucket. The restore starts over once.
func copyBucket(from, to *cluster, name string) backup {
	saved := from.save(from.faultyBucket(name))
	to.restrictBucket(name)
	to.must(to.Sched.Run(checker.SettingsDelay))

	to.restoreExactly(to.faultyBucket(name), backup{Versions: saved.Versions[len(saved.Versions)/2:]})
	to.restoreExactly(to.faultyBucket(name), saved)
	to.must(to.Sched.Run(15 * time.Second)) // the last node restarts
	return saved
}

func compareBucket(t *testing.T, from, to *cluster, name string, saved backup) {
	expectEqual(t, "bucket "+name+" in S3", from.describeWithS3(name), to.describeWithS3(name))
	if uploads := to.s3("GET /"+name+"?uploads", "").Body; bytes.Contains(uploads, []byte("<Upload>")) {
		t.Errorf("the restore has left an upload: %s", uploads)
	}

	copied := to.save(to.bucket(name))
	for i := range min(len(copied.Versions), len(saved.Versions)) {
		v := &copied.Versions[i].Version
		v.ID = v.RestoredFrom
		v.Write = v.RestoredWrite
		v.State = saved.Versions[i].Version.State
		v.RestoredFrom, v.RestoredWrite = "", ""
	}
	expectEqual(t, "the backup of the copy of "+name, saved, copied)
}

// The number of nodes changes between the source and the target.
func TestRoundTripOfGeneratedStates(t *testing.T) {
	versions, items := 0, 0
	for seed := range uint64(testtier.Repetitions(2, 40)) {
		tiny := func(o *world.Options) { o.Sched.Seed, o.Sched.TinyLimits = seed, true }
		from := newCluster(t, 1+2*int(seed%2), tiny)
		steps := generator.Draw(rand.New(rand.NewPCG(seed, 0)),
			generator.Options{Steps: 400, Sequential: true, BlockSize: blockSize, PartSizeMin: blockSize / 2})
		steps = slices.DeleteFunc(steps, func(s generator.Step) bool {
			return s.Kind.ConcernsConfig() || s.Kind == model.PutLifecycle // the source must stay as it is
		})
		from.run(func(context.Context) error {
			d := driver.New(from.clients, from.owner, &checker.History{Day: 24 * time.Hour, PartSizeMin: blockSize / 2})
			d.SetUp(steps)
			d.Run(steps, 30*time.Minute)
			return nil
		})

		to := from.newSuccessor(3-2*int(seed%2), tiny)
		for _, saved := range checkRoundTrip(t, from, to) {
			versions, items = versions+len(saved.Versions), items+len(saved.Items)
		}
		violations, err := to.CheckIntegrity()
		if err != nil || len(violations) > 0 {
			t.Errorf("seed %d: %v %v", seed, violations, err)
		}
	}
	if versions < 40 || items == 0 {
		t.Errorf("the generator has left only %d versions and %d items", versions, items)
	}
}

// upload writes a multipart object with a composite checksum.
func (c *cluster) upload(path string, parts ...string) {
	created := c.s3("POST "+path+"?uploads", "", "X-Amz-Checksum-Algorithm: SHA256")
	path += "?uploadId=" + string(regexp.MustCompile("<UploadId>(.*)</UploadId>").FindSubmatch(created.Body)[1])
	list := ""
	for i, part := range parts {
		digest := sha256.Sum256([]byte(part))
		sum := base64.StdEncoding.EncodeToString(digest[:])
		reply := c.s3(fmt.Sprint("PUT ", path, "&partNumber=", i+1), part, "X-Amz-Checksum-Sha256: "+sum)
		list += fmt.Sprintf(
			"<Part><PartNumber>%d</PartNumber><ETag>%s</ETag><ChecksumSHA256>%s</ChecksumSHA256></Part>",
			i+1, reply.Header.Get("Etag"), sum)
	}
	c.s3("POST "+path, "<CompleteMultipartUpload>"+list+"</CompleteMultipartUpload>")
}

func TestRoundTripOfRareStates(t *testing.T) {
	from := newCluster(t, 1)
	for _, name := range []string{"suspended", "locked"} {
		from.s3("PUT /"+name, "")
		for _, status := range []string{"Enabled", "Suspended", "Enabled"} {
			from.setVersioning(name, status)
			from.s3("PUT /"+name+"/k", status, "X-Amz-Meta-A: é", "X-Amz-Storage-Class: GLACIER", "X-Amz-Tagging: a=b",
				"X-Granary-Last-Modified: Wed, 01 Jan 2020 00:00:00 GMT")
			from.s3("DELETE /"+name+"/markers", "")
			from.upload("/"+name+"/parts", large[:blockSize/2], large, "")
		}
		from.upload("/"+name+"/empty", "")
	}
	from.setVersioning("suspended", "Suspended")
	from.send(driver.Admin, "PUT /v1/buckets/locked/object-lock", `{"confirm":true}`)
	from.s3("PUT /locked/k?legal-hold&versionId=null", "<LegalHold><Status>ON</Status></LegalHold>")
	for key, d := range []time.Duration{time.Second, time.Hour + time.Millisecond} {
		from.s3(fmt.Sprint("PUT /locked/", key), "", "X-Amz-Object-Lock-Mode: COMPLIANCE",
			"X-Amz-Object-Lock-Retain-Until-Date: "+from.Env.Wall().Add(d).Format(time.RFC3339Nano))
	}
	to := from.newSuccessor(3)
	to.must(to.Sched.Run(5 * time.Minute))
	checkRoundTrip(t, from, to)

	for _, v := range to.listWithS3("locked") {
		isLocked := v.Key == "1" || (v.Key == "k" && v.VersionId == "null")
		reply := to.try(driver.S3, "DELETE "+v.target("locked"), "")
		expectEqual(t, "the lock of "+v.target("locked"), isLocked, reply.Status != http.StatusNoContent)
	}
}

func TestTrashKeepsItsAges(t *testing.T) {
	const day = 10 * time.Second
	shortDays := func(o *world.Options) { o.LifecycleDay = lifecycle.DayLength(day) }
	c := newCluster(t, 1, shortDays)
	c.send(driver.Admin, "POST /v1/identities", `{"id":"group/old"}`)
	c.send(driver.Admin, "POST /v1/places", `{"owner":"group/old"}`)
	c.send(driver.Admin, "POST /v1/buckets/old/allow", `{"key":"owner","read":true,"write":true}`)
	c.s3("PUT /old/deleted", "a")
	c.s3("DELETE /old/deleted", "")
	c.s3("PUT /old/a", "replaced")
	c.s3("PUT /old/a", "renamed")
	c.s3("PUT /old/b", "", "X-Amz-Copy-Source: /old/a", "X-Amz-Metadata-Directive: MOVE")
	c.must(c.Sched.Run((lifecycle.TrashDays - 5) * day))
	to := c.newSuccessor(1, shortDays)
	to.must(to.Sched.Run(c.Sched.Now() - to.Sched.Now()))
	to.restoreExactly(to.bucket("old"), c.save(c.bucket("old")))
	to.finishRestore()

	readTrash := func(c *cluster) string {
		body := c.send(driver.Admin, "GET /v1/buckets/old/trash", "").Body
		return regexp.MustCompile(`"version":"[^"]*"`).ReplaceAllString(string(body), "")
	}
	expectEqual(t, "versions", c.describeWithS3("old"), to.describeWithS3("old"))
	expectEqual(t, "trash", readTrash(c), readTrash(to))
	expectEqual(t, "versions before the expiry", 5, len(to.listWithS3("old")))
	to.must(to.Sched.Run(20 * day))
	expectEqual(t, "versions after the expiry", 1, len(to.listWithS3("old")))
}
