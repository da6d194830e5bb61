package integration

import (
	"context"
	"crypto/md5"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/store/block"
	blockrepair "granary/core/store/block/repair"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
	"granary/sim/check"
	"granary/sim/disk"
	"granary/sim/sched"
	"granary/sim/world"
)

// heldVersions is a reference model that holds every version which a test gives it.
type heldVersions []world.HeldVersion

func (h *heldVersions) list() []world.HeldVersion { return *h }

// put writes an object of the given size, and holds the new version.
func (h *heldVersions) put(c *client, key string, size int, header ...string) {
	c.t.Helper()
	a := c.do("PUT", "/photos/"+key, uniqueContent(fmt.Sprint(key, len(*h)), size), header...)
	if a.Code != 200 {
		c.t.Fatalf("PUT %s: %d %s", key, a.Code, a.Body)
	}
	*h = append(*h, world.HeldVersion{
		Bucket:    "photos",
		Key:       key,
		VersionID: a.Header().Get("X-Amz-Version-Id"),
		ETag:      strings.Trim(a.Header().Get("ETag"), `"`),
	})
}

// expectViolation checks that some violation contains the text want or, if that is empty, that there is none.
func expectViolation(t *testing.T, found []check.Violation, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(found), want) || (want == "" && len(found) > 0) {
		t.Errorf("want violation %q, found %v", want, found)
	}
}

// ifMutant returns text, or "" if there is no mutant.
func ifMutant(mutant, text string) string {
	if mutant == "" {
		return ""
	}
	return text
}

// removeFile removes a block file in the way that a node does. It stops the machine's node.
func (c *client) removeFile(m *world.Machine, h block.Hash) {
	c.w.Kill(m)
	c.w.runAsClient(c.t, func(ctx context.Context) error {
		d, err := disk.Open(c.w.Env, m.Disk)
		if err != nil {
			return err
		}
		return d.Remove(ctx, h)
	})
}

// The model wrongly holds an object that a client overwrites. It is recoverable until the last replica, which was down,
// has replaced its row.
func TestDestructionOfLastRow(t *testing.T) {
	w, c := withBucket(t, replicaOptions(3))
	var held heldVersions
	watcher := w.WatchDestruction(held.list)
	held.put(c, "key", 100)
	w.mustRun(t, time.Second)

	w.Kill(w.Machines[2])
	c.expect(200, "PUT", "/photos/key", []byte("newer"))
	expectViolation(t, watcher.Violations, "")

	w.Boot(w.Machines[2])
	w.mustRun(t, 30*time.Second)
	expectViolation(t, watcher.Violations, "a commit of "+w.Machines[2].Name+" destroyed version null")
}

// The objects of a bucket are destroyed with its row, even if their own rows stay.
func TestDestructionOfBucket(t *testing.T) {
	w, c := withBucket(t, replicaOptions(1))
	var held heldVersions
	watcher, m := w.WatchDestruction(held.list), w.Machines[0]
	held.put(c, "key", 100)
	c.onNode(m, func(ctx context.Context, n *node.Node) error {
		return n.Tables().Store.KV().Update(ctx, func(w kv.Writer) error {
			w.Delete(rowKeys(m, replica.Bucket)[0])
			return nil
		})
	})
	expectViolation(t, watcher.Violations, "no machine has its bucket")
}

// A conditional write is recoverable while only a proposal holds it, but the cluster is not at rest then.
func TestProposalIsRecoverableButNotAtRest(t *testing.T) {
	w, c := withBucket(t, replicaOptions(3))
	version := world.HeldVersion{Bucket: "photos", Key: "key", ETag: fmt.Sprintf("%x", md5.Sum([]byte("body")))}
	watcher, m := w.WatchDestruction(func() []world.HeldVersion { return []world.HeldVersion{version} }), w.Machines[0]
	c.startCreation("/photos/key", "body")
	c.ok(w.Sched.RunUntil(time.Minute, func() bool { return watcher.IsRecoverableForTest(version) }))
	if len(rowKeys(m, replica.Object)) > 0 {
		t.Error("the write was not recoverable before it was stored as a row")
	}
	c.expectAtRest(nil, "undecided proposal")

	w.mustRun(t, time.Second)
	c.expectAtRest([]world.HeldVersion{version}, "")
	expectViolation(t, watcher.Violations, "")
}

// A block with the code 2+1 survives the loss of one fragment. The loss of another is a violation only if a node
// causes it, and the block was recoverable before.
func TestDestructionOfFragments(t *testing.T) {
	o := replicaOptions(3)
	o.Code = "2+1"
	o.CodedSizeMin = 4 << 10
	o.TrimDelay = time.Second
	w, c := withBucket(t, o)
	var held heldVersions
	watcher := w.WatchDestruction(held.list)
	held.put(c, "first", blockObjectSize, "X-Amz-Storage-Class", "STANDARD_IA")
	held.put(c, "second", blockObjectSize, "X-Amz-Storage-Class", "STANDARD_IA")
	w.mustRun(t, 30*time.Second)
	blocks := w.Machines[0].Disk.Files()

	w.Machines[0].Disk.FlipBit(blocks[0], 0)
	w.Machines[1].Disk.BreakSector(blocks[0])
	for _, m := range w.Machines {
		c.removeFile(m, blocks[0])
	}
	c.removeFile(w.Machines[0], blocks[1])
	expectViolation(t, watcher.Violations, "")

	c.removeFile(w.Machines[1], blocks[1])
	expectViolation(t, watcher.Violations, fmt.Sprint("a copy of block ", blocks[1]))
}

// Noncurrent versions keep their inline payloads and block lists, which a read of the key would not show.
func TestDestructionOfNoncurrentContent(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: what only a version names is garbage") {
		w, c := withBucket(t, optionsWithSpare(1), mutant)
		c.ok(w.SetVersioning("photos", bucket.Versioned))
		var held heldVersions
		watcher := w.WatchDestruction(held.list)
		for range 2 {
			held.put(c, "inline", 100)
			held.put(c, "blocks", blockObjectSize, "If-None-Match", "*")
			c.expect(204, "DELETE", "/photos/blocks", nil)
		}
		w.mustRun(t, 90*time.Second)
		expectViolation(t, watcher.Violations, ifMutant(mutant, `key "inline"`))
		expectViolation(t, watcher.Violations, ifMutant(mutant, `key "blocks"`))
	}
}

// A node regains a partition while it is dropping it. The other node must not drop the only remaining content.
func TestDestructionAfterInterruptedDrop(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("migration: rows are dropped in key order") {
		w, c := withBucket(t, optionsWithSpare(1), mutant)
		c.ok(w.SetVersioning("photos", bucket.Versioned))
		var held heldVersions
		watcher := w.WatchDestruction(held.list)
		for i := range 150 {
			held.put(c, fmt.Sprint("k", i%3), 10)
		}
		c.interruptDrop(w.Machines[0], 1, func() {})
		w.mustRun(t, 5*time.Second)
		expectViolation(t, watcher.Violations, ifMutant(mutant, "its inline payload"))
		c.expectAtRest(held, ifMutant(mutant, "lacks the inline payload"))
	}
}

// The only replica is drained while one of its disks is offline. The files on that disk still count, so nothing is
// destroyed unless the node removes them after the disk has returned.
func TestDestructionOnReturningDisk(t *testing.T) {
	noHandover := sched.MutantsToTest("space: a former replica removes blocks unasked")[0] // that would keep the files
	for _, mutant := range slices.Compact(append(sched.MutantsToTest("migration: an offline disk has no blocks"), "")) {
		o := optionsWithSpare(1)
		o.ExtraDisks = 1
		w, c := withBucket(t, o, mutant, noHandover)
		var held heldVersions
		watcher, m := w.WatchDestruction(held.list), w.Machines[0]
		for i := range 6 {
			held.put(c, fmt.Sprint("k", i), blockObjectSize)
		}
		m.Disks()[1].Dead = true
		for _, h := range held {
			c.do("GET", "/photos/"+h.Key, nil) // lets the node notice the failure
		}
		w.mustRun(t, 10*time.Second)
		c.setCapacity(m, tinyCapacity>>10)
		w.mustRun(t, 30*time.Second)
		expectViolation(t, watcher.Violations, "")

		w.Kill(m)
		m.Disks()[1].Dead = false
		w.BootIfDown(m)
		c.ok(w.pollUntil(5*time.Minute, w.LayoutSettled))
		for _, skipped := range []time.Duration{0, 25 * time.Hour} {
			c.ok(w.SkipTime(skipped))
			m.Node.Jobs().Find(blockrepair.BlockGCJob).Wake()
			w.StartScrubs()
			w.mustRun(t, 30*time.Second)
		}
		expectViolation(t, watcher.Violations, ifMutant(mutant, "a change of a block file on "+m.Name))
	}
}

// Watching changes no event of a run.
func TestWatchingDestructionKeepsSchedule(t *testing.T) {
	var hashes [2]uint64
	for i := range hashes {
		o := optionsWithSpare(1)
		o.Sched.Buggify = true
		o.Sched.Shuffle = true
		o.Sched.YieldPerMille = 50
		w, c := withBucket(t, o)
		var held heldVersions
		if i == 1 {
			w.WatchDestruction(held.list)
		}
		for range 3 {
			held.put(c, "key", blockObjectSize)
		}
		c.ok(w.pollUntil(5*time.Minute, func() bool { return w.countBlockFiles() == 1 }))
		hashes[i] = w.Sched.TraceHash()
	}
	if hashes[0] != hashes[1] {
		t.Errorf("the traces differ: %x", hashes)
	}
}
