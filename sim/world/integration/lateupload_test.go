package integration

import (
	"bytes"
	"io"
	"net/http"
	"testing"
	"time"

	"granary/core/service/rebalance"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
	"granary/sim/wire"
)

// trickleReader returns its content slowly until hurry is set.
type trickleReader struct {
	io.Reader
	env   *sched.Env
	hurry bool
}

func (r *trickleReader) Read(p []byte) (int, error) {
	if r.hurry {
		return r.Reader.Read(p)
	}
	if err := r.env.Sleep(r.env.Background(), time.Second); err != nil {
		return 0, err
	}
	return r.Reader.Read(p[:min(len(p), 2048)])
}

// startSlowPut sends the first block of an object, and then goes on slowly. finish sends the rest, and returns the
// status of the response.
func (c *client) startSlowPut(target string, content []byte, header http.Header) (finish func() int) {
	fast, status := c.w.OptionsForTest().BlockSize+1, 0
	rest := &trickleReader{Reader: bytes.NewReader(content[fast:]), env: c.w.Env}
	c.w.Env.Go("slow client", func() {
		resp, _, err := c.w.S3Client(c.key, time.Hour).Fetch(c.at, wire.Request{
			Method: "PUT",
			Target: target,
			Header: header,
			Body:   io.MultiReader(bytes.NewReader(content[:fast]), rest),
			Length: int64(len(content)),
		})
		if status = -1; err == nil {
			status = resp.Status
		}
	})
	c.w.mustRun(c.t, 2*time.Second)
	return func() int {
		rest.hurry = true
		c.ok(c.w.Sched.RunUntil(time.Minute, func() bool { return status != 0 }))
		return status
	}
}

// A slow overwrite ends while a new replica has yet to copy the bucket. That replica must refuse it if an expedited
// collection has freed its first block, and must accept it otherwise, because its acknowledgement is needed.
func TestSlowUploadToNewReplica(t *testing.T) {
	const mutant = "gc: a new replica accepts a late upload"
	for _, tc := range []struct {
		replicas           int
		freed, conditional bool
		mutant             string
	}{
		{replicas: 3, freed: true},
		{replicas: 3, freed: true, conditional: true},
		{replicas: 1},
		{replicas: 3, freed: true, mutant: mutant},
	} {
		if !sched.MutantRunsInThisBuild(tc.mutant) {
			continue
		}
		o := optionsWithSpare(tc.replicas)
		o.GC, o.BlockSize = table.GCConfig{WriteMax: time.Hour, ReadMax: time.Hour, Interval: time.Minute}, 1<<20
		w, c := withBucket(t, o, tc.mutant)
		old := []byte("acknowledged")
		content := uniqueContent("slow", 2<<20)
		header := http.Header{}
		etag := c.expect(200, "PUT", "/photos/k", old).Header().Get("ETag")
		if tc.conditional {
			header.Set("If-Match", etag)
		}

		finish := c.startSlowPut("/photos/k", content, header)
		if tc.freed {
			c.expediteGC()
			c.ok(w.pollUntil(8*time.Minute, func() bool { return w.countBlockFiles() == 0 }))
		} else {
			w.mustRun(t, 2*replica.ExpeditedRequestMax)
		}

		job := w.Machines[tc.replicas].Node.Jobs().Find(rebalance.JobName)
		job.Pause() // stands for the time that the node needs for other partitions
		c.setCapacity(w.Machines[0], tinyCapacity>>10)
		status := finish()
		job.Resume()
		c.ok(w.pollUntil(time.Minute, w.LayoutSettled))
		w.mustRun(t, time.Minute)

		want := content
		if tc.freed {
			want = old
		}
		got := c.do("GET", "/photos/k", nil)
		if ok := (status != 200) == tc.freed && bytes.Equal(got.Body.Bytes(), want); ok != (tc.mutant == "") {
			t.Errorf("%+v: the upload got status %d, and a read %d with %d bytes", tc, status, got.Code, got.Body.Len())
		}
	}
}
