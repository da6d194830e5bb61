package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/cluster/paxos"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
	"granary/core/service/replication"
	"granary/core/store/block/local"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object/reclaim"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// recordClass determines the consequences of damage to the value of a local record.
type recordClass uint8

const (
	// vital records cannot be recomputed or fetched from other nodes. A store or a snapshot counts as damaged if one of
	// them is.
	vital recordClass = iota
	// disposable records only save work. Their damage never stops a node, a snapshot or a restore. Open deletes a
	// damaged one, and an owner that reads it later must treat damage like absence.
	disposable
	// disposableByOwner is like disposable, for a record whose absence means that no work is due. Open leaves a damaged
	// one in place, and its owner replaces it as it starts over, so that no crash can cancel the new pass.
	disposableByOwner
)

// recordActivity distinguishes the records that a node rewrites merely because time passes. If a periodic job finds
// work, it changes other records too.
type recordActivity uint8

const (
	changesWithWork recordActivity = iota
	changesWhenIdle
)

// localRecord declares a kind of record in the metadata store that is not a replicated row.
type localRecord struct {
	prefix   string // a key or key prefix from package keyspace
	class    recordClass
	activity recordActivity
	// check validates a record with the prefix. known is false if its owner never writes such a key.
	check func(key, value []byte) (known bool, err error)
}

// localRecords has one entry for each constant of package keyspace except Row.
var localRecords = []localRecord{
	// The node's identity, its clocks, and its promises to other nodes.
	{keyspace.StoreFormat, vital, changesWithWork, record.Check},
	{keyspace.StoreIdentity, vital, changesWithWork, record.Check},
	{keyspace.ClockCeiling, vital, changesWhenIdle, checkRecord},
	{keyspace.CommitCount, vital, changesWhenIdle, checkRecord},
	{keyspace.ClusterDocument, vital, changesWithWork, membership.CheckRecord},
	{keyspace.RemovalLog, vital, changesWithWork, record.Check},
	{keyspace.JoinToken, vital, changesWithWork, membership.CheckRecord},
	{keyspace.LastHeard, vital, changesWhenIdle, membership.CheckRecord},
	{keyspace.ComplianceClock, vital, changesWhenIdle, membership.CheckRecord},
	{keyspace.Dates, vital, changesWhenIdle, membership.CheckRecord},
	{keyspace.MigrationGuard, vital, changesWithWork, migration.CheckRecord},
	{keyspace.PaxosRegister, vital, changesWithWork, paxos.CheckRecord},
	{keyspace.RowAcceptor, vital, changesWithWork, replica.CheckRecord},
	{keyspace.GCState, vital, changesWhenIdle, replica.CheckRecord},
	{keyspace.K2VClock, vital, changesWithWork, k2v.CheckRecord},

	// Indexes and queues. They change together with rows or blocks, and no job would notice a missing entry.
	{string([]byte{keyspace.MerkleNode}), vital, changesWithWork, replica.CheckRecord},
	{keyspace.TombstoneIndex, vital, changesWithWork, replica.CheckRecord},
	{keyspace.SecondaryIndex, vital, changesWithWork, replica.CheckRecord},
	{keyspace.RowFlag, vital, changesWithWork, replica.CheckRecord},
	{keyspace.BucketIndex, vital, changesWithWork, bucket.CheckRecord},
	{keyspace.BucketCount, vital, changesWithWork, bucket.CheckRecord},
	{keyspace.K2VCount, vital, changesWithWork, k2v.CheckRecord},
	{keyspace.K2VDirty, vital, changesWithWork, k2v.CheckRecord},
	{keyspace.ReleaseQueue, vital, changesWithWork, reclaim.CheckRecord},
	{keyspace.BlockPresence, vital, changesWithWork, local.CheckRecord},
	{keyspace.BlockRepairQueue, vital, changesWithWork, local.CheckRecord},
	{keyspace.BlockRepairRank, vital, changesWithWork, local.CheckRecord},
	{keyspace.BlockRepairOrder, vital, changesWithWork, local.CheckRecord},
	{keyspace.BlockDeleteQueue, vital, changesWithWork, local.CheckRecord},
	{keyspace.BlockTrimQueue, vital, changesWithWork, local.CheckRecord},
	{keyspace.BlockUnknown, vital, changesWithWork, local.CheckRecord},

	// The positions and findings of the jobs that look for damage.
	{keyspace.BlockScrub, disposableByOwner, changesWhenIdle, record.Check},
	{keyspace.TableScrub, disposableByOwner, changesWhenIdle, record.Check},
	{keyspace.VerifyProgress, disposableByOwner, changesWithWork, record.Check},
	{keyspace.LossEvidence, disposableByOwner, changesWithWork, record.Check},

	// The positions of other jobs, and records whose absence has a safe meaning.
	{keyspace.BlockReview, disposable, changesWithWork, record.Check},
	{keyspace.LifecycleCursor, disposable, changesWhenIdle, record.Check},
	{keyspace.OrphanScan, disposable, changesWhenIdle, record.Check},
	{keyspace.NullVersionScan, disposable, changesWhenIdle, record.Check},
	{keyspace.MarkScan, disposable, changesWhenIdle, record.Check},
	{keyspace.ReplicationUpload, disposable, changesWithWork, replication.CheckRecord},
	{keyspace.JobSchedule, disposable, changesWhenIdle, checkRecord},
	{keyspace.UsageHistory, disposable, changesWhenIdle, record.Check},
	{keyspace.AlertLedger, disposable, changesWithWork, record.Check},
	{keyspace.LeaseAge, disposable, changesWhenIdle, table.CheckRecord},
}

// findLocalRecord returns the declaration that covers a key, or nil.
func findLocalRecord(key []byte) *localRecord {
	for i := range localRecords {
		prefix := localRecords[i].prefix
		if len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix {
			return &localRecords[i]
		}
	}
	return nil
}

// IsBookkeepingKey reports whether a record of the metadata store changes even on an idle node, so that its change
// is no reason for a new snapshot.
func IsBookkeepingKey(key []byte) bool {
	if len(key) > 0 && key[0] >= keyspace.Row {
		return false
	}
	record := findLocalRecord(key)
	return record != nil && record.activity == changesWhenIdle
}

// checkLocalRecord validates a record that is not a row. An unknown record counts as vital.
func checkLocalRecord(key, value []byte) (recordClass, error) {
	if record := findLocalRecord(key); record != nil {
		if known, err := record.check(key, value); known {
			return record.class, err
		}
	}
	return vital, errors.New("not recognized by this version of granary")
}

// deleteDamagedRecords deletes the damaged records of the class disposable. Some are rewritten so rarely that granary
// check would otherwise report them for ever. It must run before their owners start.
func (n *Node) deleteDamagedRecords(ctx context.Context) error {
	var damaged [][]byte
	collect := func(key, value []byte) bool {
		if class, err := checkLocalRecord(key, value); class == disposable && err != nil {
			damaged = append(damaged, bytes.Clone(key))
		}
		return true
	}
	err := n.kv.View(func(r kv.Reader) error {
		for _, record := range localRecords {
			if record.class == disposable {
				r.Ascend([]byte(record.prefix), kv.PrefixEnd([]byte(record.prefix)), collect)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	for _, key := range damaged {
		n.env.Warn("the saved state of a background job is damaged, so the job starts over", "record", string(key[1:]))
		if err := n.kv.Update(ctx, func(w kv.Writer) error { w.Delete(key); return nil }); err != nil {
			return err
		}
	}
	return nil
}

// checkRecord validates a record of this package. known is false if the key belongs to another package.
func checkRecord(key, value []byte) (known bool, err error) {
	switch {
	case bytes.Equal(key, keyClockCeiling), bytes.Equal(key, keyCommits):
		if len(value) != 8 {
			err = fmt.Errorf("%d bytes, want 8", len(value))
		}
		return true, err
	case bytes.Equal(key, keyJobSchedule):
		return true, job.CheckSchedule(value)
	}
	return false, nil
}
