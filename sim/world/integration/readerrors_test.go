package integration

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/statusapi"
	"granary/core/node"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/core/service/loss"
	"granary/core/store/bucket"
	items "granary/core/store/k2v"
	"granary/core/store/table/replica"
	"granary/sim/sched"
	"granary/sim/world"
)

// failRowReads makes the machines' disks fail to read a table's rows whose keys contain name.
func (c *client) failRowReads(machines []*world.Machine, id replica.TableID, name string) {
	c.t.Helper()
	c.w.mustRun(c.t, time.Second) // the last replica is written after the response
	for _, m := range machines {
		for _, key := range rowsOf(m, id) {
			if bytes.Contains(key, []byte(name)) {
				m.KV.FailReads(key)
			}
		}
	}
}

func (w *testWorld) failBlockReads() {
	for _, m := range w.Machines {
		for _, d := range m.Disks() {
			d.FailsReads = true
		}
	}
}

func (w *testWorld) restoreReads() {
	for _, m := range w.Machines {
		m.KV.RestoreReads()
		for _, d := range m.Disks() {
			d.FailsReads = false
		}
	}
}

func (c *client) crashAndBoot(m *world.Machine) {
	c.t.Helper()
	c.w.Crash(m)
	c.w.mustRun(c.t, time.Second)
	c.w.Boot(m)
	c.w.mustRun(c.t, time.Minute)
}

// While all replicas fail their reads, nothing is called lost or corrupt. No discard, scrub or restart costs data, and
// everything returns without a command.
func TestReadErrorsCostNoData(t *testing.T) {
	forOneAndThreeReplicas(t, func(t *testing.T, w *testWorld, c *client) {
		c.putVersion("content", "1")
		c.putVersion("row", "2")
		c.putVersion("content-to-replace", "3")
		c.store("block", padding)
		c.insertItems("p/", "item")
		c.failRowReads(w.Machines, replica.Content, "content")
		c.failRowReads(w.Machines, replica.K2VItem, "item")
		w.failBlockReads()
		c.putVersion("content-to-replace", "4")

		for range 2 {
			c.expectFailure("DiskReadError", "GET", "/photos/content")
			c.expectFailure("DiskReadError", "GET", "/photos/block")
			c.expectLost("read-error object /photos/content", "read-error object /photos/block",
				"read-error item /photos/p/item")
			answerOf[any](c, "POST", "/v1/scrub", "")
			w.mustRun(t, time.Minute)
			c.crashAndBoot(w.Machines[0])
		}

		report := c.verify(`{"full":true}`)
		if n := report.Nodes[0]; n.ReadErrors != 3 || n.Damaged+n.Missing+n.Unanswered > 0 {
			t.Errorf("the verification has found %+v", n)
		}
		status := answerOf[statusapi.Status](c, "GET", "/v1/status", "")
		text := fmt.Sprintf("%+v", status.Warnings) + strings.Join(c.warningKinds(), " ")
		if status.Health.State == diagnosis.Healthy || strings.Contains(text, "corrupt") ||
			strings.Contains(text, "discard") || !strings.HasPrefix(status.Warnings[0].Remedy, health.ReadErrorRemedy) {
			t.Errorf("%+v: %s", status.Health, text)
		}

		c.failRowReads(w.Machines, replica.Object, "row")
		c.expectFailure("DiskReadError", "GET", "/photos/row")
		if a := c.do("DELETE", "/photos/row", nil); a.Code != 503 {
			t.Errorf("the deletion of an unread row: status %d", a.Code)
		}
		for i := range w.Machines {
			if sum := c.from(i).discardLost(); sum.Discarded > 0 || sum.ReadErrors < 3 {
				t.Errorf("the discard: %+v", sum)
			}
		}

		w.mustRun(t, time.Minute) // the deletion must not be retried
		w.restoreReads()
		c.expectBody("/photos/content", "1")
		c.expectBody("/photos/row", "2")
		c.expectBody("/photos/content-to-replace", "4")
		c.expect(200, "GET", "/photos/block", nil)
		c.expectRecovery()
	})
}

// The last copy of a row survives a read error although the other replicas are corrupt, and later repairs them.
func TestLastCopySurvivesReadError(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("loss: a read error counts as corruption") {
		w, c := withReplicas(t, 3, mutant)
		c.putVersion("content", "1")
		c.toggleRows(w.Machines[:2], replica.Content, "content")
		c.failRowReads(w.Machines[2:], replica.Content, "content")
		sum := c.discardLost()
		if isKept := sum == (loss.DiscardResult{Kept: 1, ReadErrors: 1}); isKept != (mutant == "") {
			t.Fatalf("mutant %q: %+v", mutant, sum)
		}
		if mutant != "" {
			continue
		}

		// Once the others have given up their copies, they form a quorum without the row.
		for i := range 2 {
			answerOf[any](c.from(i), "POST", "/v1/lost/discard", `{"yes":true,"despite_read_errors":true}`)
		}
		w.mustRun(t, 2*time.Minute)
		w.restoreReads()
		c.expectRecovery()
		c.expectBody("/photos/content", "1")
	}
}

// A replica replaces what its disk cannot read with other copies. Every node warns of that disk until a scrub passes.
func TestReadErrorsAreRepairedFromReplicas(t *testing.T) {
	w, c := withReplicas(t, 3)
	c.putVersion("content", "1")
	h := c.store("block", padding)
	c.failRowReads(w.Machines[:1], replica.Content, "content")
	for _, d := range w.Machines[0].Disks() {
		d.BreakSector(h)
	}

	for _, wantsWarning := range []bool{true, false} {
		answerOf[any](c, "POST", "/v1/scrub", "")
		c.expectRecovery()
		for i := range w.Machines {
			if kinds := c.from(i).warningKinds(); slices.Contains(kinds, "disk-read-errors") != wantsWarning {
				t.Errorf("warnings of node %d: %q", i, kinds)
			}
		}
	}
}

// A row on a sector that never recovers can be given up with an explicit confirmation.
func TestDiscardDespiteReadErrors(t *testing.T) {
	w, c := withReplicas(t, 1)
	c.putVersion("row", "1")
	c.failRowReads(w.Machines, replica.Object, "row")
	answerOf[any](c, "POST", "/v1/lost/discard", `{"yes":true,"despite_read_errors":true}`)
	c.expectFailure("NoSuchKey", "GET", "/photos/row")
	c.expectRecovery()
}

// Writes that split a Merkle range hash the rows around them. The digests are corrected when those rows return, even
// if the node is stopped at that time.
func TestDigestsRecoverFromReadErrors(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		w, c := withBucket(t, optionsWithReplicas(1))
		m := w.Machines[0]
		c.insertItems("p/", "unread")
		c.failRowReads(w.Machines, replica.K2VItem, "unread")
		c.withItemStore(func(ctx context.Context, s *items.Store, b bucket.BucketID) error {
			writes := make([]items.Write, 600)
			for i := range writes {
				writes[i].Key = items.Key{Bucket: b, PK: "p/", SK: fmt.Sprint(i)}
				writes[i].Value.Bytes = []byte("v")
			}
			return s.InsertBatch(ctx, writes)
		})
		w.mustRun(t, time.Second)

		w.restoreReads()
		err := w.Do(time.Minute, func(ctx context.Context) error {
			return w.RunOn(ctx, m, func(_ context.Context, n *node.Node) error {
				return n.Tables().Store.CheckDigests()
			})
		})
		if err == nil {
			t.Fatal("no write has split the range")
		}
		if restarts {
			c.crashAndBoot(m)
		}
		c.expectRecovery()
	}
}

// The repair of one K2V item recounts its partition key without the values of an item that cannot be read. That count
// is corrected when the item returns.
func TestItemCountsRecoverFromReadErrors(t *testing.T) {
	w, c := withReplicas(t, 3)
	c.insertItems("p/", "repaired", "unread")
	c.failRowReads(w.Machines, replica.K2VItem, "unread")
	c.failRowReads(w.Machines[:1], replica.K2VItem, "repaired")
	answerOf[any](c, "POST", "/v1/scrub", "")
	w.mustRun(t, time.Minute)

	w.restoreReads()
	c.expectRecovery()
}

// A former replica keeps the blocks that it has not handed over yet, however long it cannot read them. If it still has
// their records, the handover then continues without a scrub.
func TestHandoverOutlastsReadErrors(t *testing.T) {
	for _, hasRecords := range []bool{true, false} {
		c, from, to := moveToFullNode(t, func(*world.Options) {})
		c.w.mustRun(t, 5*time.Minute)
		scrub := func() {
			answerOf[any](c.from(slices.Index(c.w.Machines, from)), "POST", "/v1/scrub", "")
			c.w.mustRun(t, time.Minute)
		}
		toggleFiles := func() {
			for _, d := range from.Disks() {
				for _, h := range d.Files() {
					d.FlipBit(h, 1)
				}
			}
		}
		if !hasRecords {
			toggleFiles()
			scrub()
			toggleFiles()
		}
		for _, d := range from.Disks() {
			d.FailsReads = true
		}

		scrub()
		c.ok(c.w.SkipTime(25 * time.Hour)) // the grace period of files without a record
		c.w.mustRun(t, time.Minute)
		scrub()
		c.expectRemoval(409, from)

		c.w.restoreReads()
		if !hasRecords {
			scrub()
		}
		limitBlocks(to, 0)
		c.w.mustRun(t, 30*time.Minute)
		c.expectRemoval(200, from)
		c.from(1).expectHandoverObjects()
	}
}
