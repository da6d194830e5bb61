package world

import (
	"errors"
	"testing"

	"granary/core/lib/golden"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
	"granary/netsim"
)

// Each fact that a bucket stores twice is compared. The records are those of a real bucket, with one field changed.
func TestAtRestComparesBucketRecords(t *testing.T) {
	o := DefaultOptions(1, netsim.UniformTopology("one", 1, 1, netsim.Path{}, netsim.Path{}))
	o.Replicas = 1
	w := golden.Must(New(o))
	t.Cleanup(w.Close)
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}
	golden.Must(w.MakeBucket("photos"))

	audit, store := newReplicaAudit(w), w.Machines[0].KV.Reader()
	registers, registersErr := audit.readBucketRegisters()
	rows, rowsErr := readGlobalTable[storedBucket](audit.storageReader, store, replica.Bucket)
	if err := errors.Join(registersErr, rowsErr); err != nil {
		t.Fatal(err)
	}

	var register storedName
	var row storedBucket
	var lock storedWriteLock
	for _, test := range []struct {
		want   string
		change func()
	}{
		{"", func() {}},
		{"its existence", func() { register = storedName{} }},
		{"its ID or owner", func() { row.Incarnation.Value.ID = []byte("other") }},
		{"versioning", func() { lock.Versioning = bucket.Suspended }},
		{"object lock", func() { row.ObjectLock.Value = &bucket.ObjectLock{} }},
		{"the versioning that its object lock or trash needs", func() { row.Trash = storedSetting[bool]{1, true} }},
		{"the consumers of its changes", func() { register.Consumers = bucket.Notifier }},
		{"the consumers of its changes", func() { row.Replication.Value = &bucket.ReplicationTarget{} }},
		{"its write lock", func() { register.Locked = true }},
	} {
		register = registers["photos"]
		row = rows["photos"]
		lock = storedWriteLock{}
		test.change()
		if got := findContradiction(register, row, lock); got != test.want {
			t.Errorf("the records disagree about %q, want %q", got, test.want)
		}
	}
}
