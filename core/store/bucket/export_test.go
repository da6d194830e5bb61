package bucket

import (
	"context"
	"slices"

	"granary/core/lib/codec"
	"granary/core/store/identity"
	"granary/core/store/table/replica"
)

// CopyKeyFrom applies another node's copy of one row, as if only that write had arrived.
func (s *Store) CopyKeyFrom(ctx context.Context, other *Store, id identity.KeyID) error {
	entries, err := other.BackupIdentities()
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
