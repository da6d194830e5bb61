package node

import (
	"context"
	"errors"
	"fmt"

	"granary/core/cluster/membership"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/object/model"
	"granary/core/store/object/reclaim"
	"granary/core/store/table/merkle"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
)

// OfflineChecker checks the metadata store and blocks of a stopped node for corruption.
type OfflineChecker struct {
	Env rt.Env
	KV  kv.Reader
	// Disk holds the blocks. If nil, blocks are not checked.
	Disk block.Disk
	// Content enables reading every block and verifying it against its hash.
	Content bool
	// Leaks reports a fault for each block reference whose owner is not on this node. This is valid only if
	// every node stores all buckets.
	Leaks bool
}

// FaultsMax limits the faults that a CheckReport lists. The report still counts all of them.
const FaultsMax = 1000

// CheckReport is the result of OfflineChecker.Check.
type CheckReport struct {
	Records int64 // all records, including Merkle tree nodes and local state
	Rows    []TableRowCount
	Blocks  local.CheckCounts
	Faults  []string // the first FaultsMax faults
	Faulty  int64    // total number of faults
	// Unsupported counts the faults that are not damage, but intact records with an unknown format.
	Unsupported int64 `json:"-"`
	// ReadErrors counts the faults that are not damage, but failures of the disk to read a row. Further faults, such as
	// a digest that does not match, may be mere consequences of them.
	ReadErrors int64 `json:"-"`
	// RowsMissing is set if rows have been lost, so that reads would wrongly report them as absent.
	RowsMissing bool `json:"-"`
	// DisposableFaults describes up to FaultsMax damaged records that a node can do without, such as the position of a
	// job. They leave the store usable, so Faults and Faulty do not include them.
	DisposableFaults []string `json:"-"`
	// LocalStateDamaged is set if a vital record other than a row is faulty. Other nodes cannot repair it.
	LocalStateDamaged bool `json:"-"`
	// AwaitsScrub is set in addition to Inconsistent if the faults may be mere consequences of earlier read errors,
	// which a node corrects after its start.
	AwaitsScrub bool `json:"-"`
	// Inconsistent is set if the store has faults although every row passes its checksum, as when a digest or an index
	// is damaged. No repair of rows removes such faults.
	Inconsistent bool `json:"-"`
}

// TableRowCount is the number of rows in a table.
type TableRowCount struct {
	Table string
	Rows  int64
}

// AddFault records a fault, formatted as by fmt.Errorf.
func (r *CheckReport) AddFault(format string, args ...any) {
	err := fmt.Errorf(format, args...)
	r.RowsMissing = r.RowsMissing || errors.Is(err, merkle.ErrRowsMissing)
	if errors.Is(err, replica.ErrUnsupportedRow) || errors.Is(err, codec.ErrUnsupported) ||
		errors.Is(err, codec.ErrVersion) {
		r.Unsupported++
	}
	if errors.Is(err, codec.ErrReadFailed) {
		r.ReadErrors++
	}
	r.Faulty++
	if r.Faulty <= FaultsMax {
		r.Faults = append(r.Faults, err.Error())
	}
}

// Check reads the whole store and reports these faults:
//   - a record that no package recognizes, or that cannot be decoded;
//   - a row that is inconsistent with itself, its key or its dependents;
//   - Merkle tree nodes, K2V item counts and entries of the bucket index that do not match the rows;
//   - a block with a missing or corrupt file.
//
// Expected leftovers from crashes are counted, but are not faults; see local.CheckCounts.
//
// The node must be stopped, or at least must not write during the check.
//
// Errors: ErrFormat, context errors, and failure to list a disk. The report then holds the faults found so far.
// Cost: several reads of the whole store, plus a read of all blocks if Content is set.
func (c OfflineChecker) Check(ctx context.Context) (*CheckReport, error) {
	if _, err := ReadStoreFormat(c.KV, membership.LevelMax); errors.Is(err, ErrFormat) {
		return &CheckReport{}, err
	}
	report := &CheckReport{}
	rows := registerTables()
	rows.objects.SegmentBlocks = model.SegmentBlocksIn(c.Env)
	hasFaultyRow := false
	c.checkRecords(report, func(key, value []byte) {
		if key[0] >= rowkey.First && replica.CheckChecksum(&rows.registry, key, value) != nil {
			hasFaultyRow = true // replica.Check reports it
		}
	})
	for id, n := range replica.Check(c.KV, &rows.registry, report.AddFault) {
		if n > 0 {
			report.Rows = append(report.Rows, TableRowCount{rows.registry.TableName(replica.TableID(id)), n})
		}
	}

	rows.buckets.CheckIndex(c.KV, report.AddFault)
	rows.items.Check(c.KV, report.AddFault)
	report.Inconsistent = report.Faulty > 0 && report.Unsupported == 0 && !hasFaultyRow
	hasLostRecords := report.RowsMissing || report.LocalStateDamaged
	report.AwaitsScrub = report.Inconsistent && !hasLostRecords && repair.HasRecordedReadErrors(c.KV)
	if c.Disk == nil {
		return report, ctx.Err()
	}

	checker := local.OfflineChecker{
		Env:     c.Env,
		KV:      c.KV,
		Rows:    rows.blocks,
		Disk:    c.Disk,
		Content: c.Content,
		Fault:   report.AddFault,
	}
	if c.Leaks {
		checker.Owned = func(ref block.Ref) bool { return rows.objects.HasContentInStore(c.KV, ref) }
	}

	var err error
	report.Blocks, err = checker.Run(ctx)
	return report, err
}

// CheckQuickly is the part of Check that needs no random reads: it validates the records other than rows, the checksum
// of each row whose value KV does not omit, and the number of rows.
//
// Errors: context errors.
// Cost: one kv.ScanUnordered.
func (c OfflineChecker) CheckQuickly(ctx context.Context) (*CheckReport, error) {
	report, checkRow := &CheckReport{}, NewRowChecker()
	var counter merkle.RowCounter
	c.checkRecords(report, func(key, value []byte) {
		counter.Add(key, value)
		if key[0] >= rowkey.First && value != nil {
			if err := checkRow(key, value); err != nil {
				report.AddFault("%w", err)
			}
		}
	})
	if err := counter.Err(); err != nil {
		report.AddFault("%w", err)
	}
	return report, ctx.Err()
}

// NewRowChecker returns a function that verifies a stored row of any table against its checksum.
func NewRowChecker() func(key, stored []byte) error {
	registry := &registerTables().registry
	return func(key, stored []byte) error { return replica.CheckChecksum(registry, key, stored) }
}

// RebuildDigests accepts the rows of a stopped node's store as complete. The store must also get a new identity,
// because it may lack rows that it has acknowledged.
func RebuildDigests(ctx context.Context, store kv.Store) error {
	return replica.RebuildDigests(ctx, store, &registerTables().registry)
}

// AcceptRemainingRows makes the store of a stopped node consistent after it has lost rows. It rebuilds the digests,
// and the block references that no other replica can supply. The node would otherwise delete blocks of readable
// objects as unreferenced. The store must also get a new identity.
//
// Errors: those of the context and the store, after which the store must not be used.
// Cost: two scans of the rows, a lookup for each block, and memory for the lost references.
func AcceptRemainingRows(ctx context.Context, env rt.Env, store kv.Store, member membership.StoreMembership) error {
	if !member.HasReplicas {
		if err := insertLostReferences(ctx, env, store, !member.HasPeers); err != nil {
			return fmt.Errorf("restore the block references: %w", err)
		}
	}
	return RebuildDigests(ctx, store)
}

// insertLostReferences derives the missing block references of a stopped node from its own block lists.
func insertLostReferences(ctx context.Context, env rt.Env, store kv.Store, storesAllBlocks bool) error {
	rows := registerTables()
	var lost []local.BlockRef
	err := store.View(func(r kv.Reader) error {
		rows.objects.Contents.Each(r, func(at replica.Address, content model.ContentRow) bool {
			for _, ref := range reclaim.ReferencesOf(model.BucketOf(at.PK), at.Sort, content) {
				if rows.blocks.IsLost(r, ref, storesAllBlocks) {
					lost = append(lost, ref)
				}
			}
			return ctx.Err() == nil
		})
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	return rows.blocks.InsertLost(ctx, store, lost, hlc.At(env.Wall()))
}

// checkRecords validates all records other than table rows. It also passes every record to visit, in no particular
// order.
func (c OfflineChecker) checkRecords(report *CheckReport, visit func(key, value []byte)) {
	kv.ScanUnordered(c.KV, func(key, value []byte) {
		report.Records++
		if key[0] < rowkey.First {
			switch class, err := checkLocalRecord(key, value); {
			case err == nil:
			case class == vital:
				report.AddFault("record %.160q: %w", key, err)
				report.LocalStateDamaged = true
			case len(report.DisposableFaults) < FaultsMax:
				report.DisposableFaults = append(report.DisposableFaults, fmt.Sprintf("record %.160q: %v", key, err))
			}
		}
		visit(key, value)
	})

	if c.KV.Get(identityRecord.Key) == nil && report.Records > 0 {
		report.AddFault("the store has no identity")
		report.LocalStateDamaged = true
	}
}
