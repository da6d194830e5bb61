package integration

import (
	"maps"
	"slices"
	"testing"
	"time"

	blockrepair "granary/core/store/block/repair"
	"granary/core/store/table/replica"
	"granary/sim/sched"
	"granary/sim/world"
)

// twoNodesOneReplica returns a cluster of two equal nodes with one replica. bucketNode stores the bucket, and other
// only a share of the blocks.
func twoNodesOneReplica(t *testing.T, mutant string) (c *client, bucketNode, other *world.Machine) {
	o := optionsWithSpare(1)
	o.Capacities = nil
	w, c := withBucket(t, o, mutant)
	c.expect(200, "PUT", "/photos/first", []byte("x"))
	if len(rowKeys(w.Machines[0], replica.Object)) > 0 {
		return c, w.Machines[0], w.Machines[1]
	}
	return c, w.Machines[1], w.Machines[0]
}

// undoMetadata calls write, and then restores a machine's metadata to the state before. Its disk stays as it is.
func (c *client) undoMetadata(m *world.Machine, write func()) {
	snapshot := m.Backup()
	write()
	snapshot.Disk = m.Backup().Disk
	c.ok(c.w.RestoreSnapshot(m, snapshot))
	c.ok(c.w.pollUntil(5*time.Minute, m.InSync))
}

// A restore loses the references to a node's blocks, but their objects and uploads are on another node. They survive
// the scrubs that remove unreferenced files, and the deletion of an older object with the same content.
func TestRestoreKeepsBlocksOfOtherNodesObjects(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("restore: lost references stay lost") {
		c, _, m := twoNodesOneReplica(t, mutant)
		w := c.w
		objects := map[string]string{}
		uploads := map[string]string{}
		older := c.putBlockObjects(6)
		c.undoMetadata(m, func() {
			for _, target := range slices.Sorted(maps.Keys(older)) {
				objects[target+"-same"] = older[target]
				objects[target+"-new"] = string(uniqueContent(target, blockObjectSize))
				c.expect(200, "PUT", target+"-same", []byte(objects[target+"-same"]))
				c.expect(200, "PUT", target+"-new", []byte(objects[target+"-new"]))

				key := target + "-upload"
				objects[key] = string(uniqueContent(key, blockObjectSize))
				upload := key + "?uploadId=" + elementText(c.do("POST", key+"?uploads", nil), "UploadId")
				part := c.expect(200, "PUT", upload+"&partNumber=1", []byte(objects[key]))
				uploads[upload] = part.Header().Get("ETag")
			}
		})
		for _, target := range slices.Sorted(maps.Keys(older)) {
			c.expect(204, "DELETE", target, nil)
		}
		w.mustRun(t, 2*time.Minute)

		for _, skipped := range []time.Duration{0, 25 * time.Hour} {
			c.ok(w.SkipTime(skipped))
			m.Node.Jobs().Find(blockrepair.BlockGCJob).Wake()
			m.Node.BlockRepair().StartScrub()
			w.mustRun(t, 30*time.Second)
		}
		for _, upload := range slices.Sorted(maps.Keys(uploads)) {
			c.expect(200, "POST", upload, []byte("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>"+
				uploads[upload]+"</ETag></Part></CompleteMultipartUpload>"))
		}
		if lost := c.countUnreadable(objects); (lost > 0) != (mutant != "") {
			t.Errorf("mutant %q: %d of %d objects are unreadable", mutant, lost, len(objects))
		}
	}
}

// An unreadable file does not stop the search for lost references, and keeps its own in case it becomes readable again.
func TestRestoreFindsReferencesPastBadSector(t *testing.T) {
	for _, isBroken := range []bool{false, true} {
		c, _, m := twoNodesOneReplica(t, "")
		snapshot := m.Backup()
		c.putBlockObjects(12)
		files := m.Disk.Files()
		if isBroken {
			m.Disk.BreakSector(files[0])
		}
		snapshot.Disk = m.Backup().Disk
		c.ok(c.w.RestoreSnapshot(m, snapshot))
		c.ok(c.w.pollUntil(5*time.Minute, m.InSync))
		c.w.mustRun(t, 30*time.Second)

		if m.Disk.HasBadSector(files[0]) != isBroken {
			t.Fatal("the restore has changed the disk")
		}
		if refs := len(rowKeys(m, replica.BlockRef)); refs != len(files) {
			t.Errorf("bad sector: %t; %d of %d references were restored", isBroken, refs, len(files))
		}
		if job := m.Node.Jobs().Find("ref-gc").State(); job.Error != "" {
			t.Errorf("bad sector: %t; the search fails: %s", isBroken, job.Error)
		}
	}
}

// A migration that overtakes the search for lost references leaves their files behind. The hold keeps them, so the
// objects return with the partitions and the next search.
func TestRevertRecoversBlocksOfOvertakenSearch(t *testing.T) {
	c, bucketNode, m := twoNodesOneReplica(t, "")
	w, snapshot := c.w, m.Backup()
	objects := c.putBlockObjects(12)
	snapshot.Disk = m.Backup().Disk
	m.RecoveryHold = true
	c.ok(w.RestoreSnapshot(m, snapshot))
	search := m.Node.Jobs().Find("ref-gc")
	search.Pause()
	c.ok(w.pollUntil(5*time.Minute, m.InSync))

	c.setCapacity(m, tinyCapacity)
	c.ok(w.pollUntil(5*time.Minute, w.LayoutSettled))
	search.Resume()
	w.mustRun(t, 30*time.Second)
	if len(c.verify(`{"full":true}`).Nodes) == 0 { // they are readable, but their replica lacks them
		t.Fatal("the migration has left no block behind, so the backup guide's warning is obsolete")
	}

	c.setCapacity(bucketNode, tinyCapacity>>10)
	c.ok(w.pollUntil(5*time.Minute, w.LayoutSettled))
	m.Node.RestoreReferences() // as each start does during the hold
	w.mustRun(t, 30*time.Second)
	if refs := len(rowKeys(m, replica.BlockRef)); refs != len(m.Disk.Files()) || c.countUnreadable(objects) > 0 {
		t.Errorf("%d references for %d files, and %d objects are unreadable", refs, len(m.Disk.Files()),
			c.countUnreadable(objects))
	}
}

// A restore loses objects whose blocks are on another node. Those stay for salvage until the restored node's hold ends.
func TestRecoveryHoldKeepsBlocksOnOtherNodes(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("restore: a held node declares orphans") {
		c, m, other := twoNodesOneReplica(t, mutant)
		m.RecoveryHold = true
		c.undoMetadata(m, func() { c.putBlockObjects(10) })
		before := len(other.Disk.Files())
		c.w.mustRun(t, 16*time.Minute)
		if after := len(other.Disk.Files()); (after < before) != (mutant != "") {
			t.Errorf("mutant %q: %d of %d files are left", mutant, after, before)
		}

		m.RecoveryHold = false
		c.ok(c.w.pollUntil(20*time.Minute, func() bool { return len(other.Disk.Files()) == 0 }))
	}
}
