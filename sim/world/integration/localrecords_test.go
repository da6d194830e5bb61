package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/memkv"
	"granary/core/node"
	"granary/core/store/table/repair"
	"granary/sim/testtier"
	"granary/sim/world"
)

// damageRecord returns a copy of a machine's store in which a record cannot be decoded, and the result of the check
// that a snapshot of that copy has to pass.
func damageRecord(t *testing.T, w *testWorld, m *world.Machine, key string) (*memkv.DiskImage, *node.CheckReport) {
	t.Helper()
	image := m.KV.Copy()
	err := w.Do(time.Minute, func(ctx context.Context) error {
		store := memkv.Open(w.Env, image, memkv.Options{})
		defer store.Close()
		return store.Update(ctx, func(tx kv.Writer) error { tx.Put([]byte(key), []byte("damaged")); return nil })
	})
	if err != nil {
		t.Fatal(err)
	}
	report, err := node.OfflineChecker{KV: image.Reader()}.CheckQuickly(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return image, report
}

// Damage to any local record is reported. A vital one spoils the store, and a disposable one only restarts its job.
func TestDamageToEveryLocalRecord(t *testing.T) {
	testtier.SkipSlow(t)
	w := newPopulatedWorld(t)
	m := w.Machines[0]
	vitalKeys, disposableKeys := node.ListLocalRecordsForTest()

	for _, key := range vitalKeys {
		_, report := damageRecord(t, w, m, key)
		if !report.LocalStateDamaged || strings.Contains(report.Faults[0], "not recognized") {
			t.Errorf("the vital record %q: %+v", key, report)
		}
	}

	for _, key := range disposableKeys {
		w.Kill(m)
		w.mustRun(t, time.Second)
		image, report := damageRecord(t, w, m, key)
		if report.Faulty > 0 || len(report.DisposableFaults) != 1 {
			t.Fatalf("the disposable record %q: %+v", key, report)
		}

		damagedAt := w.Machines[1].Node.Env().Wall()
		w.RollBackMetadata(m, image)
		w.Boot(m)
		w.mustRun(t, 2*time.Minute)
		if err := checkJobsRecovered(m.Node, key, damagedAt); err != nil {
			t.Fatalf("after damage to %q: %v", key, err)
		}
		if faults, err := w.CheckIntegrity(); err != nil || len(faults) > 0 {
			t.Fatalf("the damage to %q remains: %v, %v", key, faults, err)
		}
	}
}

// checkJobsRecovered returns an error if a job is blocked, or if the findings in a damaged record have not been
// replaced by those of a new pass.
func checkJobsRecovered(n *node.Node, key string, damagedAt time.Time) error {
	if n == nil || n.Ready() != nil {
		return errors.New("the node is not ready")
	}
	for _, job := range n.Jobs().States() {
		if job.Error != "" {
			return fmt.Errorf("the job %s is blocked: %s", job.Name, job.Error)
		}
		needsRowScrub := key == keyspace.TableScrub || key == keyspace.LossEvidence
		if needsRowScrub && job.Name == repair.ScrubJob && job.Done == 0 {
			return errors.New("the rows have not been scrubbed")
		}
	}

	switch key {
	case keyspace.BlockScrub:
		if _, last := n.BlockRepair().ScrubStatus(); len(last.Disks) == 0 || last.Disks[0].Checked == 0 {
			return fmt.Errorf("the blocks have not been scrubbed: %+v", last)
		}
	case keyspace.VerifyProgress, keyspace.LossEvidence:
		_, complete, err := n.Verifier().LatestReports()
		if err != nil || complete == nil || complete.Started.Before(damagedAt.Add(-time.Second)) {
			return fmt.Errorf("the objects have not been verified: %+v, %v", complete, err)
		}
	}
	return nil
}

// Replication reads the record of an interrupted upload at each attempt, so it can meet damage that no start has seen.
func TestDamagedUploadRecordRestartsReplication(t *testing.T) {
	w, c, e := newReplicatedBucket(t, 3, false, func(*testWorld) {})
	isDamaged := false
	e.fails = func(r *http.Request) (int, bool) {
		if isDamaged || !r.URL.Query().Has("partNumber") {
			return 0, false
		}
		return 503, false
	}
	id := textBetween(c.expect(200, "POST", "/photos/film?uploads", nil).Body.String(), "<UploadId>", "<")
	etag := c.expect(200, "PUT", "/photos/film?partNumber=1&uploadId="+id, content(7)).Header().Get("ETag")
	c.expect(200, "POST", "/photos/film?uploadId="+id, []byte("<CompleteMultipartUpload><Part><PartNumber>1"+
		"</PartNumber><ETag>"+etag+"</ETag></Part></CompleteMultipartUpload>"))
	w.mustRun(t, time.Minute)

	prefix := []byte(keyspace.ReplicationUpload)
	damageUploads := func(tx kv.Writer) error {
		for _, key := range kv.Keys(tx, prefix, kv.PrefixEnd(prefix)) {
			tx.Put(key, []byte("damaged"))
			isDamaged = true
		}
		return nil
	}
	for _, m := range w.Machines {
		err := w.Do(time.Minute, func(ctx context.Context) error {
			return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error {
				return n.Tables().Store.KV().Update(ctx, damageUploads)
			})
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if !isDamaged {
		t.Fatal("no node has recorded the upload")
	}

	e.settle(t)
	if got, want := w.describeObjects(t, "there"), w.describeObjects(t, "photos"); !slices.Equal(got, want) {
		t.Errorf("the destination has %q, want %q", got, want)
	}
}
