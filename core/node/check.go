package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/cluster/paxos"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/service/expiration"
	"granary/core/service/health"
	"granary/core/service/replication"
	"granary/core/service/verify"
	"granary/core/store/block"
	"granary/core/store/k2v"
	"granary/core/store/table/merkle"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// Stopped is a node that does not run, to be checked.
type Stopped struct {
	Env rt.Env
	KV  kv.Reader
	// Disk has the blocks; nil: they are not checked.
	Disk block.Disk
	// Content reads every block and compares it with its hash.
	Content bool
	// Leaks makes a fault of each reference whose owner is not on this node. That is right where every node
	// has all buckets.
	Leaks bool
}

// FaultsMax bounds the faults that a Report names; it counts all.
const FaultsMax = 1000

// Report is the result of Check.
type Report struct {
	Records int64 // in the store, including Merkle nodes and the node's own
	Rows    []TableRows
	Blocks  block.Inventory
	Faults  []string // the first FaultsMax
	Faulty  int64    // number of all faults
	// RowsMissing is true if rows have vanished, so that reads would take them for absent.
	RowsMissing bool `json:"-"`
}

// TableRows is the number of rows in a table.
type TableRows struct {
	Table string
	Rows  int64
}

// Fault adds a fault.
func (r *Report) Fault(format string, args ...any) {
	err := fmt.Errorf(format, args...)
	r.RowsMissing = r.RowsMissing || errors.Is(err, merkle.ErrRowsMissing)
	if r.Faulty++; r.Faulty <= FaultsMax {
		r.Faults = append(r.Faults, err.Error())
	}
}

// Check reads the whole store and returns its faults:
//   - a record that no package knows, or that cannot be decoded;
//   - a row that contradicts itself, its key, or its parts;
//   - Merkle nodes, and counts of items, that do not match the rows;
//   - a block without its file, or with other bytes.
//
// What crashes leave behind by design is counted, and no fault; see block.Inventory.
//
// The node must not run, or must not write meanwhile.
//
// Errors: of ctx, and of a disk that cannot be listed. The report then has the faults found before.
// Cost: a read of the whole store, several times; and of all blocks, if Content is set.
func (s Stopped) Check(ctx context.Context) (*Report, error) {
	report := &Report{}
	rows := registerTables()
	s.records(report)
	for id, n := range replica.Check(s.KV, &rows.registry, report.Fault) {
		if n > 0 {
			report.Rows = append(report.Rows, TableRows{rows.registry.Name(replica.ID(id)), n})
		}
	}
	rows.items.Check(s.KV, report.Fault)
	if s.Disk == nil {
		return report, ctx.Err()
	}
	checker := block.Checker{Env: s.Env, KV: s.KV, Rows: rows.blocks, Disk: s.Disk, Content: s.Content,
		Fault: report.Fault}
	if s.Leaks {
		checker.Owned = func(ref block.Ref) bool { return rows.objects.Owned(s.KV, ref) }
	}
	var err error
	report.Blocks, err = checker.Run(ctx)
	return report, err
}

// records checks all records except rows.
func (s Stopped) records(report *Report) {
	s.KV.Ascend(nil, nil, func(key, value []byte) bool {
		report.Records++
		if key[0] >= rowkey.First {
			return true
		}
		for _, check := range []func(key, value []byte) (bool, error){checkRecord, membership.CheckRecord,
			migration.CheckRecord, paxos.CheckRecord, k2v.CheckRecord, block.CheckRecord,
			repair.CheckRecord, replica.CheckRecord, expiration.CheckRecord, replication.CheckRecord,
			health.CheckRecord, verify.CheckRecord} {
			known, err := check(key, value)
			if err != nil {
				report.Fault("record %.160q: %w", key, err)
			}
			if known {
				return true
			}
		}
		report.Fault("record %.160q: no part of this program knows it", key)
		return true
	})
	if s.KV.Get(keyStore) == nil && report.Records > 0 {
		report.Fault("the store has no identity")
	}
}

// checkRecord checks a record of this package. known is false if another package wrote it.
func checkRecord(key, value []byte) (known bool, err error) {
	switch {
	case bytes.Equal(key, keyCeiling):
		if len(value) != 8 {
			err = fmt.Errorf("%d bytes, want 8", len(value))
		}
		return true, err
	case bytes.Equal(key, keyStore):
		id, err := codec.Load[storeIdentity](value, kindStore)
		if err == nil && (len(id.ID) != 16 || id.Boot == 0 && !id.Forget) {
			err = errors.New("without a store id, or of a store that was never started")
		}
		return true, err
	case bytes.Equal(key, keyCommits):
		if len(value) != 8 {
			err = fmt.Errorf("%d bytes, want 8", len(value))
		}
		return true, err
	}
	return false, nil
}
