package datadir

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/keysum"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/refusal"
)

// A replica that has lost a row must not vote that the row does not exist, so it does not start.
func TestReplicaWithMissingRowsDoesNotStart(t *testing.T) {
	d := startThreeNodes(t)[0]
	if _, err := d.node.Buckets().Create(t.Context(), "vanishing", ""); err != nil {
		t.Fatal(err)
	}
	if err := d.StopWithShortTimeout(); err != nil {
		t.Fatal(err)
	}
	deleteObjectRows(t, d.opts, "vanishing")
	again, err := tryStart(t.Context(), d.opts)
	if err == nil {
		defer again.StopWithShortTimeout()
	}
	if !errors.Is(err, merkle.ErrRowsMissing) {
		t.Errorf("start: %v, want %v", err, merkle.ErrRowsMissing)
	}
}

// Nobody would correct a single node that answers that a row does not exist, so even a large one counts its rows.
func TestSingleNodeCountsRowsBeforeItServes(t *testing.T) {
	opts := newPopulatedStore(t)
	deleteObjectRows(t, opts, "large")
	opts.Tuning.VerifyBytes = 1
	expectFailedStart(t, opts, codeRowsMissing, "")
}

// Damage to the last records of the log looks like an interrupted append, but LASTRUN knows that they were durable.
func TestDamagedEndOfLog(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Metadata.Fsync = true
	d := start(t, opts)
	putKeys(t, d, "last")
	mustSucceed(t, d.watchStore())
	opts.Config.Data.Dir = filepath.Join(t.TempDir(), "killed")
	mustSucceed(t, copyRunningNode(d, opts.Config.Data.Dir))

	state := readLastRun(opts.Config.Data.Dir).log
	path := bolt.FilePaths(filepath.Join(opts.Config.Data.Dir, metadataName))[1+state.Segment%2]
	raw, err := os.ReadFile(path)
	clear(raw[state.End-8:])
	mustSucceed(t, err, os.WriteFile(path, raw, 0o600))

	followAdvice(t, opts, expectRefusal(t, opts, codeMetadataOutdated))
	start(t, opts)
}

// A node that finds rows missing while it runs stops even if it is the only replica, because it would otherwise list
// objects as lost for good that salvage can still recover.
func TestSingleNodeStopsWhenRowsAreMissing(t *testing.T) {
	d := start(t, newPopulatedStore(t))
	mustSucceed(t, d.kv.Update(t.Context(), func(w kv.Writer) error {
		for _, key := range kv.Keys(w, []byte{rowkey.First}, nil) {
			if bytes.Contains(key, []byte("large")) {
				w.Delete(key)
			}
		}
		return nil
	}), d.verifyStore(t.Context(), false))

	if err := d.awaitStop(t); refusal.CodeOf(err) != codeRowsMissing {
		t.Errorf("the node stops with %v", err)
	}
	if !d.hold.isActive() {
		t.Error("no recovery hold has begun")
	}
}

// The verification of a large store leaves the row scrub alone unless a row is damaged, in the tree or in a value file.
func TestVerificationScrubsOnlyAfterDamage(t *testing.T) {
	for _, size := range []int{50, bolt.DefaultOptions().LargeValueBytes} {
		opts, log := options(t.TempDir()), &logBuffer{}
		opts.Log = log
		d := start(t, opts)
		putInline(t, d, "a")
		startsScrub := func() bool {
			checkpoint := d.kv.WriteSnapshot(io.Discard, func(int64, []string) error { return nil })
			mustSucceed(t, checkpoint, d.verifyStore(t.Context(), true))
			return strings.Contains(log.String(), "so its rows are scrubbed")
		}
		if startsScrub() {
			t.Fatalf("an intact store is scrubbed:\n%s", log)
		}

		mustSucceed(t, d.kv.Update(t.Context(), func(w kv.Writer) error {
			for _, key := range kv.Keys(w, []byte{rowkey.First}, nil) {
				if replica.TableID(rowkey.Table(key)) == replica.Object {
					w.Put(key, make([]byte, size))
				}
			}
			return nil
		}))
		if !startsScrub() {
			t.Errorf("a damaged row of %d bytes is not found", size)
		}
	}
}

// A paused verification stops after a value file, and shows that it has not finished.
func TestVerificationJob(t *testing.T) {
	d := start(t, options(t.TempDir()))
	putInline(t, d, "a")
	mustSucceed(t, d.kv.WriteSnapshot(io.Discard, func(int64, []string) error { return nil })) // forces a checkpoint
	j := d.node.Jobs().Find("metadata-verification")
	j.Pause()

	verified := make(chan error, 1)
	go func() { verified <- d.verifyStore(t.Context(), true) }()
	for j.State().Bytes == 0 && len(verified) == 0 {
		mustSucceed(t, d.env.Sleep(t.Context(), time.Millisecond))
	}
	if s := j.State(); s.Done == 0 || s.Done >= s.Total {
		t.Errorf("during the pause: %+v", s)
	}

	j.Resume()
	mustSucceed(t, <-verified)
	if s := j.State(); s.Done != s.Total {
		t.Errorf("afterwards: %+v", s)
	}
}

// A store whose rows are hidden by a damaged page cannot be accepted as it is, so the refusal must not advise that,
// even if the file is too large for the start to verify its pages.
func TestEmptiedLeafInLargeFile(t *testing.T) {
	opts := options(t.TempDir())
	d := start(t, opts)
	for i := range 60 {
		putKeys(t, d, fmt.Sprintf("%0100d", i))
	}
	mustSucceed(t, d.StopWithShortTimeout())

	// A page starts with its number, followed by its type and the number of its elements.
	const (
		typeAt  = 8
		countAt = 10
		leaf    = 2
	)
	path := filepath.Join(opts.Config.Data.Dir, metadataName)
	raw, err := os.ReadFile(path)
	for page := range slices.Chunk(raw, 4096) {
		if page[typeAt] == leaf && bytes.Contains(page, fmt.Appendf(nil, "%0100d", 30)) {
			page[countAt] = 0
		}
	}
	mustSucceed(t, err, os.WriteFile(path, raw, 0o600), os.Truncate(path, bolt.DefaultOptions().VerifyBytes+1<<20))

	err = explainError(t.Context(), Options{Config: opts.Config}, merkle.ErrRowsMissing)
	if refusal.CodeOf(err) != codeMetadataDamaged || strings.Contains(err.Error(), "restore "+metadataName) {
		t.Errorf("got %v", err)
	}
}

// A bit flips in an object's name in the metadata file. The next start corrects it.
func TestStartCorrectsFlippedName(t *testing.T) {
	opts := newPopulatedStore(t)
	path := filepath.Join(opts.Config.Data.Dir, metadataName)
	var key []byte
	_, err := bolt.CheckFile(path, bolt.Options{}, func(r kv.Reader) error {
		for _, k := range kv.Keys(r, []byte{rowkey.First}, nil) {
			if replica.TableID(rowkey.Table(k)) == replica.Object && bytes.HasSuffix(k, []byte("large")) {
				key = k
			}
		}
		return nil
	})
	raw, readErr := os.ReadFile(path)
	if err != nil || readErr != nil || key == nil {
		t.Fatalf("key %q: %v, %v", key, err, readErr)
	}
	record := append(key, keysum.PrependChecksum(key, nil)...)
	flipped := bytes.Replace(record, []byte("large"), []byte("larfe"), 1)
	if err := os.WriteFile(path, bytes.ReplaceAll(raw, record, flipped), 0o600); err != nil {
		t.Fatal(err)
	}
	if len(faultsOf(t, opts.Config)) == 0 {
		t.Error("check accepts the file")
	}
	d := start(t, opts)
	_, err = s3Client(t, d).StatObject(context.Background(), devBucket, "large", minio.StatObjectOptions{})
	if err != nil {
		t.Error(err)
	}
}

// No scrub repairs a digest, so the warning sends the operator to granary check, which must name a way back.
func TestCheckAdvisesOnDamagedDigest(t *testing.T) {
	opts := options(t.TempDir())
	d := start(t, opts)
	putKeys(t, d, "a")
	_, err := d.takeSnapshot(t.Context())
	mustSucceed(t, err, d.kv.Update(t.Context(), damageLastDigest), d.StopWithShortTimeout())

	found, err := runCheck(t.Context(), opts.Config, CheckOptions{})
	mustSucceed(t, err)
	if refusal.CodeOf(found.Refusal) != codeMetadataDamaged {
		t.Fatalf("faults %q, advice: %v", found.Faults, found.Refusal)
	}
	followAdvice(t, opts, found.Refusal.Error())
	if faults := faultsOf(t, opts.Config); len(faults) > 0 {
		t.Errorf("afterwards: %q", faults)
	}
}

func damageLastDigest(w kv.Writer) error {
	keys := kv.Keys(w, []byte{keyspace.MerkleNode}, []byte{keyspace.MerkleNode + 1})
	digest := bytes.Clone(w.Get(keys[len(keys)-1]))
	digest[len(digest)/2] ^= 1
	w.Put(keys[len(keys)-1], digest)
	return nil
}
