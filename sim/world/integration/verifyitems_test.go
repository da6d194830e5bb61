package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	"granary/core/node"
	"granary/core/service/verify"
	"granary/core/store/bucket"
	items "granary/core/store/k2v"
	"granary/core/store/table/replica"
	"granary/sim/testtier"
	"granary/sim/world"
)

// withItemStore calls f on the client's machine with the K2V store and the ID of the bucket photos.
func (c *client) withItemStore(f func(context.Context, *items.Store, bucket.BucketID) error) {
	c.t.Helper()
	c.ok(c.w.Do(time.Hour, func(ctx context.Context) error {
		return c.w.RunOn(ctx, c.w.Machines[c.at], func(ctx context.Context, n *node.Node) error {
			b, err := n.Buckets().ByNameLocal(ctx, "photos")
			if err != nil {
				return err
			}
			return f(ctx, n.K2VStore(), b.ID)
		})
	}))
}

// insertItems adds a value of five bytes to an item under each of the sort keys.
func (c *client) insertItems(pk string, sorts ...string) {
	c.t.Helper()
	c.withItemStore(func(ctx context.Context, s *items.Store, b bucket.BucketID) error {
		var writes []items.Write
		for _, sk := range sorts {
			writes = append(writes, items.Write{
				Key:   items.Key{Bucket: b, PK: pk, SK: sk},
				Value: items.Value{Bytes: []byte("value")},
			})
		}
		return s.InsertBatch(ctx, writes)
	})
}

// Verification finds K2V values that a replica has missed and rows that are corrupt, and skips deleted items.
func TestVerifyItems(t *testing.T) {
	o := threeSites(5)
	o.PauseAntiEntropy = true
	w, c := withBucket(t, o)
	m := w.Machines
	c.store("object", 10)
	c.insertItems("pk", "a-corrupt", "b-deleted", "c-extended")
	w.mustRun(t, 10*time.Second)
	r := c.verify("")
	if c.expectReport(r, "intact, 4 with 3 in 3"); r.Objects != 1 || r.Items != 3 || r.Bytes != 10+3*5 {
		t.Errorf("%+v, want 1 object, 3 items and 25 bytes", r)
	}

	w.Crash(m[2])
	w.mustRun(t, 20*time.Second)
	c.insertItems("pk", "c-extended", "d-new")
	c.withItemStore(func(ctx context.Context, s *items.Store, b bucket.BucketID) error {
		_, err := s.DeleteBatch(ctx, b, []items.Search{{
			PK:       "pk",
			Single:   true,
			KeyRange: items.KeyRange{Start: "b-deleted"},
		}})
		return err
	})
	w.mustRun(t, 2*time.Minute)
	w.BootIfDown(m[2])
	w.mustRun(t, 20*time.Second)
	corrupt := func(machines ...*world.Machine) {
		for _, one := range machines {
			draws := []uint64{0, 300} // the first record from the key on, and the bit
			one.KV.FlipValueBitFrom(rowsOf(one, replica.K2VItem)[0],
				func() (n uint64) { n, draws = draws[0], draws[1:]; return })
		}
	}
	corrupt(m[1])
	r = c.verify(`{"full":true}`)
	c.expectReport(r, "degraded, 1 with 3 in 3, 3 with 2 in 2", "b1: 1 damaged, 0 missing, 0 unanswered",
		"c1: 0 damaged, 2 missing, 0 unanswered", "a-corrupt: 2", "c-extended: 2", "d-new: 2")
	if len(r.Worst) == 0 || r.Worst[0].PartitionKey != "pk" {
		t.Errorf("the report does not name the partition key: %+v", r.Worst)
	}

	w.ResumeAntiEntropy()
	w.mustRun(t, 3*time.Minute)
	c.expectReport(c.verify(""), "intact, 4 with 3 in 3")
	corrupt(m...)
	if r := c.verify(""); r.Verdict != verify.Unreadable {
		t.Errorf("all copies are corrupt: %+v", r)
	}
}

// A full verification counts each K2V item once across batches and a crash, and is not misled by writes in progress.
func TestVerifyManyItems(t *testing.T) {
	testtier.SkipSlow(t)
	w, c := withBucket(t, threeSites(6))
	var sorts []string
	for i := range 600 {
		sorts = append(sorts, fmt.Sprint(i))
	}
	c.insertItems("large", sorts...)
	for i := range 130 {
		c.insertItems(fmt.Sprintf("%c%d", "az"[i%2], i), "0")
	}
	w.mustRun(t, 10*time.Second)
	const want = "intact, 730 with 3 in 3"
	c.expectReport(c.verify(""), want)

	w.Machines[0].Node.Jobs().Find(verify.FullJob).SetSpeedLimit(512 * 5 / 20) // a batch takes 20 seconds
	answerOf[verify.Report](c, "POST", "/v1/verify", `{"full":true}`)
	w.mustRun(t, 23*time.Second)
	w.Crash(w.Machines[0])
	w.BootIfDown(w.Machines[0])
	w.mustRun(t, time.Second)
	if _, r := w.Machines[0].Node.Verifier().LocalReports(); !r.Running() || r.Items == 0 || r.Items >= 730 {
		t.Fatalf("after a crash: %+v", r)
	}
	c.expectReport(c.awaitVerification(), want)

	answerOf[verify.Report](c, "POST", "/v1/verify", "")
	for range 30 {
		c.from(1).insertItems("a0", "0")
	}
	c.expectReport(c.awaitVerification(), want)
}
