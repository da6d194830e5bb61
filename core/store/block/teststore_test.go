package block_test

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"granary/core/cluster/migration"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/repair"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// The defaults and limits that the tests rely on.
const (
	removeDelay      = 10 * time.Minute
	scrubInterval    = 14 * 24 * time.Hour
	scrubGrace       = 24 * time.Hour
	resyncBackoffMax = 2 * time.Minute
	forwardMax       = 256
)

// testStore is the complete block store of a node, with access to its disk and metadata store.
type testStore struct {
	*block.Store
	*repair.Service
	disk   block.Disk
	kv     kv.Store
	tables *table.Tables
}

func presenceKey(h block.Hash) []byte { return append([]byte(keyspace.BlockPresence), h[:]...) }

// deletePresence deletes the record of a present block, without a change to the queues.
func (s *testStore) deletePresence(ctx context.Context, h block.Hash) error {
	return s.kv.Update(ctx, func(w kv.Writer) error { w.Delete(presenceKey(h)); return nil })
}

// recordFragment records a block as a fragment without changing its file, like the first durable step of a trim.
func (s *testStore) recordFragment(ctx context.Context, h block.Hash, fragment []byte) error {
	held := local.HoldingOf(fragment)
	record := append(binary.BigEndian.AppendUint64(nil, uint64(len(fragment))), byte(held.Data), byte(held.Position))
	return s.kv.Update(ctx, func(w kv.Writer) error { w.Put(presenceKey(h), record); return nil })
}

// queueUnreferencedRepair queues the repair of a block that has no reference, as the restore of a backup can.
func (s *testStore) queueUnreferencedRepair(ctx context.Context, h block.Hash) error {
	err := s.kv.Update(ctx, func(w kv.Writer) error { w.Put(presenceKey(h), make([]byte, 8)); return nil })
	if err == nil {
		_, err = local.QueueMissingForRepair(ctx, s.kv, s.disk)
	}
	defer s.Local.Jobs.Resync.Wake()
	return errors.Join(err, s.Local.Index.LoadBacklogs())
}

// putLocal stores a copy or a fragment on this node, as a call of its coordinator does. If stored is nil, it stores
// only the reference, as anti-entropy does.
func (s *testStore) putLocal(ctx context.Context, h block.Hash, stored []byte, ref block.Ref, p migration.Plan) error {
	row, err := s.Local.Index.NewRefRow(ctx, ref)
	if err != nil {
		return err
	}
	if stored == nil {
		return s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
			return s.tables.Store.MergeUnvoted(rows(h[:]), []replica.Row{row})
		})
	}
	return s.putStored(ctx, h, stored, row, p)
}

func (s *testStore) putStored(ctx context.Context, h block.Hash, stored []byte, ref replica.Row,
	p migration.Plan) error {
	b := local.Incoming{File: local.File{Hash: h, Data: stored}, Ref: ref, Plan: p}
	return s.Local.Put(ctx, []local.Incoming{b}, func() {})[0].Err
}

// putLocalRow stores an uncompressed copy on this node, with a reference that was encoded earlier.
func (s *testStore) putLocalRow(ctx context.Context, h block.Hash, data []byte, ref replica.Row,
	p migration.Plan) error {
	return s.putStored(ctx, h, append(data, 0), ref, p)
}

// withHashLock runs f while all other operations on the block wait. It scrubs the block on a disk whose Read calls f.
func (s *testStore) withHashLock(ctx context.Context, h block.Hash, f func() error) error {
	_, err := s.Local.NewFileScrubber(contentScrub{}).CheckFile(ctx, 0, callbackDisk{onRead: f}, h)
	return err
}

type contentScrub struct{ local.ScrubProgress }

func (contentScrub) NamesOnly() bool { return false }

// callbackDisk has no files, and calls a function on every read.
type callbackDisk struct {
	block.Disk
	onRead func() error
}

func (d callbackDisk) Read(_ context.Context, _ block.Hash, dst []byte) ([]byte, error) {
	return dst, cmp.Or(d.onRead(), block.ErrNotFound)
}
