package k2v

import (
	"context"

	"granary/core/store/table/replica"
)

// updateItems runs the local transaction of clients' writes. A write to an item that is beyond repair replaces the
// item, because no client can ever obtain the token of its values.
func (s *Store) updateItems(ctx context.Context, f func(rows func([]byte) *replica.Tx) error) error {
	isItem := func(table replica.TableID, _ replica.Address) bool { return table == replica.K2VItem }
	return s.Tables.Repairer.RunDespiteLoss(ctx, isItem, func() error { return s.Tables.Store.UpdateLocal(ctx, f) })
}

// onItemLoss updates the local count after a lost item was removed. A recount reads the whole partition key, so it is
// left to the last of its unreadable items.
func (s *Store) onItemLoss(tx *replica.Tx, at replica.Address) error {
	err := s.Rows.items.ScanRows(&tx.Reader, at.Sort, nil, func(replica.Row) bool { return true })
	if later, _ := replica.UnreadableRow(err); later != nil {
		tx.AfterCommit(func() { s.notifySubscribers(at) })
		return nil
	}
	return s.onItemRepair(tx, at, nil)
}

// KeyOfRow returns the key of the item in a local row, without reading that row. The partition key is empty if this
// replica has never counted the item, or cannot read its count.
func (s *Store) KeyOfRow(at replica.Address) (Key, error) {
	local, _, err := s.readCount(at.PK)
	return Key{Bucket: bucketOf(at.PK), PK: local.PK, SK: string(at.Sort)}, err
}
