package bucket

import (
	"context"
	"slices"

	"granary/core/lib/codec"
	"granary/core/store/identity"
	"granary/core/store/table/replica"
)

var DefaultPlaceName = defaultPlaceName

// CopyKeyFrom applies another node's copy of one row, as if only that write had arrived.
func (s *Store) CopyKeyFrom(ctx context.Context, other *Store, id identity.KeyID) error {
	entries, err := other.Identities().BackupIdentities()
	if err != nil {
		return err
	}
	at := slices.IndexFunc(entries, func(e identity.BackupEntry) bool { return e.Key == id })
	sealed := entries[at].Row
	_, value, err := codec.Open(sealed, codec.Kind(sealed[0]))
	if err != nil {
		return err
	}
	row := replica.Row{Table: replica.Key, Sort: []byte(id), Value: value}
	return s.tables.Apply(ctx, replica.GlobalPK(), []replica.Row{row})
}

// ClaimUserName wins a name as a first sign-in does, without writing the user's row.
func (s *Store) ClaimUserName(ctx context.Context, name, claimant string) error {
	_, err := s.registers.Decide(ctx, string(identity.UserID(name)), []byte(claimant))
	return err
}

// DropRow removes this node's row of a bucket, as if it were unreadable and no other replica had it.
func (s *Store) DropRow(ctx context.Context, name string) error {
	return s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(replica.GlobalPK())
		key := tx.KeyOf(replica.Bucket, []byte(name))
		return s.rows.buckets.ReplaceUnreadable(tx, key, tx.Records().Get(key), nil, nil)
	})
}

// CheckIndex runs Tables.CheckIndex on this node's store.
func (s *Store) CheckIndex(fault func(string, ...any)) error {
	return s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		s.rows.CheckIndex(r.Records(), fault)
		return nil
	})
}
