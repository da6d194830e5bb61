package repository

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kopia/kopia/repo/blob"
)

func TestReadersNeedNoLock(t *testing.T) {
	o, f := initDirectory(t), files{"b/a": "1"}
	writer := must(Open(ctx, o))
	run := must(backUp(writer, f, Outcome{Complete: true}))
	check(t, writeFiles(must(writer.Begin(ctx, "cluster", time.Now())), files{"b/a": "2"}))

	readOnly := o
	readOnly.ReadOnly = true
	reader := must(Open(ctx, readOnly))
	defer reader.Close()
	reader.ProtectRun(ctx, run)
	check(t, verifyRun(reader, run, f))
	check(t, writer.Close())

	writer = must(Open(ctx, o))
	defer writer.Close()
	must(backUp(writer, f, Outcome{Complete: true}))
	for want := range 2 {
		if report := must(writer.Prune(ctx, 1)); len(report.Removed) != want {
			t.Errorf("removed %d runs, want %d", len(report.Removed), want)
		}
		check(t, reader.Close())
	}
}

// TestPruneSparesWhatIsBeingRead prunes for days during a restore, whose command is finally killed.
func TestPruneSparesWhatIsBeingRead(t *testing.T) {
	for _, isLeaseLate := range []bool{false, true} {
		m, old := newMemory(), files{"b/a": noise(100 << 10)}
		run := m.backUp(old)
		m.backUp(files{"b/a": "new"})
		m.advance(2 * day)
		reader := m.open()
		must(reader.Runs(ctx))
		if isLeaseLate {
			must(m.open().Prune(ctx, 1))
		}
		alive, kill := context.WithCancel(ctx)
		reader.ProtectRun(alive, run)
		kill() // the loop renews the lease instead
		lease := m.names(leasePrefix)[0]
		for range 5 {
			m.advance(day)
			m.times[lease] = m.now
			must(m.open().Prune(ctx, 1))
		}
		check(t, verifyRun(reader, run, old))

		m.pruneDaily(1)
		if m.totalSize("p") > 50<<10 || len(m.names(leasePrefix)) > 0 {
			t.Errorf("after the lease has expired, %v remain", m.names(""))
		}
	}
}

// Only the code of this package may run in virtual time, so the test opens no repository.
func TestLeaseIsRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		r := &Repository{storage: &storage{backend: m}, close: m.close}
		requests, _ := m.countRequests(func() {
			r.ProtectRun(ctx, Run{ID: RunID(randomID())})
			time.Sleep(3*leaseRenewalInterval + time.Minute)
			check(t, r.Close())
		})
		if left := m.names(leasePrefix); requests != 5 || len(left) > 0 {
			t.Errorf("%d requests have left %v; want a write, three renewals and a removal", requests, left)
		}
	})
}

// The reader lists the index when a prune has removed the copy of a blob, but not yet the original.
func TestReaderOpensDuringRemovalOfIndexBlob(t *testing.T) {
	const watermark = indexPrefix + "w1"
	m, f := newMemory(), files{"b/a": "1"}
	run := m.backUp(f)
	m.blobs[watermark] = []byte("deletion-watermark")
	m.hook = func(op string, id blob.ID) error {
		if op == "read" && id == watermark {
			delete(m.blobs, id)
		}
		return nil
	}
	o := Options{Passphrase: passphrase, ReadOnly: true}
	reader, err := openRepository(ctx, m, o, false, func() time.Time { return m.now })
	check(t, err)
	check(t, verifyRun(reader, run, f))
}
