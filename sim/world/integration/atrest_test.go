package integration

import (
	"testing"
	"time"

	"granary/core/store/bucket"
	"granary/sim/sched"
	"granary/sim/world"
)

// expectAtRest is expectViolation for the result of CheckAtRest.
func (c *client) expectAtRest(held []world.HeldVersion, want string) {
	c.t.Helper()
	found, err := c.w.CheckAtRest(held)
	c.ok(err)
	expectViolation(c.t, found, want)
}

// expectCompleteReplicas is expectViolation for the result of AwaitReplicas.
func (c *client) expectCompleteReplicas(held heldVersions, want string) {
	c.t.Helper()
	found, err := c.w.AwaitReplicas(held.list)
	c.ok(err)
	expectViolation(c.t, found, want)
}

// Each replica needs every held version and its bucket, and the blocks of objects and of open uploads.
func TestAtRestFindsMissingData(t *testing.T) {
	w, c := withBucket(t, replicaOptions(2))
	upload := "/photos/open?uploadId=" + elementText(c.do("POST", "/photos/open?uploads", nil), "UploadId")
	c.expect(200, "PUT", upload+"&partNumber=1", content(blockObjectSize))
	w.mustRun(t, time.Second)
	part := w.Machines[1].Disk.Files()[0]
	var held heldVersions
	held.put(c, "key", blockObjectSize)
	w.mustRun(t, time.Second)
	c.expectAtRest(held, "")

	c.expectAtRest([]world.HeldVersion{{Bucket: "photos", Key: "key", ETag: "other"}}, "has no row of version null")
	c.expectAtRest([]world.HeldVersion{{Bucket: "other", Key: "key", ETag: held[0].ETag}}, "lacks the bucket")
	w.Machines[1].Disk.BreakSector(part)
	c.expectAtRest(held, `key "open", operation #-1: `+w.Machines[1].Name+" lacks a copy of block")
}

// A replica that has missed a write gets its block without any read.
func TestAtRestAfterMissedWrite(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("block: reference does not fetch its block") {
		w, c := withBucket(t, replicaOptions(3), mutant)
		var held heldVersions
		w.Kill(w.Machines[2])
		held.put(c, "key", blockObjectSize)
		c.expectAtRest(held, "some node is down")

		w.mustRun(t, time.Minute) // until no node tries to deliver the block any more
		w.Boot(w.Machines[2])
		c.expectCompleteReplicas(held, ifMutant(mutant, "lacks a copy of block"))
	}
}

// After a restore, the block lists on another node and the restored node's references agree again.
func TestAtRestAfterRestore(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("restore: lost references stay lost") {
		c, _, m := twoNodesOneReplica(t, mutant)
		c.undoMetadata(m, func() { c.putBlockObjects(6) })
		c.expectCompleteReplicas(nil, ifMutant(mutant, "lacks the reference"))
	}
}

// The blocks of an overwritten object are garbage, and the cluster is not at rest until they are gone.
func TestAwaitRestWaitsForGarbageCollection(t *testing.T) {
	w, c := withBucket(t, optionsWithSpare(1))
	var held heldVersions
	held.put(c, "key", blockObjectSize)
	held.put(c, "key", blockObjectSize)
	held = held[1:]
	c.expectAtRest(held, "that nothing needs")

	found, err := w.AwaitRest(held.list)
	c.ok(err)
	expectViolation(t, found, "")
}

// The coordinator of a change of versioning crashes when only the register has it. The rows catch up without a request.
func TestAtRestAfterInterruptedBucketChange(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("bucket: the sweep sees only published changes") {
		w, c := withBucket(t, replicaOptions(1), mutant)
		m, readVersioning := w.Machines[0], w.VersioningReaderForTest("photos")
		b := w.bucketOf(t, "photos")
		buckets, env := m.Node.Buckets(), m.Env
		env.Go("change", func() { _ = buckets.SetVersioning(env.Background(), b, bucket.Versioned) })
		c.ok(w.Sched.RunUntil(time.Second, func() bool {
			versioning, err := readVersioning()
			return err == nil && versioning == bucket.Versioned
		}))
		w.Kill(m)
		w.BootIfDown(m)
		c.ok(w.pollUntil(time.Minute, w.LayoutSettled))

		c.expectAtRest(nil, "disagree about versioning")
		c.expectCompleteReplicas(nil, ifMutant(mutant, "disagree about versioning"))
	}
}
