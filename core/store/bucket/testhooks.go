package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/codec"
	"granary/core/s3/policy"
	"granary/core/store/identity"
	"granary/core/store/internal/global"
	"granary/core/store/table/replica"
)

// CopyKeyFromForTest applies another node's copy of one row, as if only that write had arrived.
func CopyKeyFromForTest(ctx context.Context, s, other *Store, id identity.KeyID) error {
	entries, err := other.Identities().Backup.ListEntries()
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

// ClaimUserNameForTest wins a name as a first sign-in does, without writing the user's row.
func ClaimUserNameForTest(ctx context.Context, s *Store, name, claimant string) error {
	_, err := s.registers.Decide(ctx, string(identity.UserID(name)), []byte(claimant))
	return err
}

// DropRowForTest removes this node's row of a bucket, as if it were unreadable and no other replica had it.
func DropRowForTest(ctx context.Context, s *Store, name string) error {
	return s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(replica.GlobalPK())
		key := tx.KeyOf(replica.Bucket, []byte(name))
		return s.rows.buckets.Schema().ReplaceUnreadable(tx, key, tx.Records().Get(key), nil, nil)
	})
}

// CorruptRowForTest makes this node's row of a bucket unreadable.
func CorruptRowForTest(ctx context.Context, s *Store, name string) error {
	return s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
		tx := rows(replica.GlobalPK())
		tx.Records().Put(tx.KeyOf(replica.Bucket, []byte(name)), []byte("not a row"))
		return nil
	})
}

// CheckIndexForTest runs Tables.CheckIndex on this node's store.
func CheckIndexForTest(s *Store, fault func(string, ...any)) error {
	return s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		s.rows.CheckIndex(r.Records(), fault)
		return nil
	})
}

// CheckAtRestForTest returns an error if the register of a name has a lock, or differs from one of this
// node's rows. It publishes nothing.
func CheckAtRestForTest(ctx context.Context, s *Store, name string) error {
	value, errRead := s.registers.Read(ctx, namePrefix+name)
	n, errDecode := global.DecodeRegister[nameRecord](value, kindNameRecord)
	row, errRow := global.ReadLocal(s.global, s.rows.buckets, name)
	b, live := s.toBucket(row, name)
	lock, errLock := global.ReadLocal(s.global, s.rows.writeLocks, string(b.ID[:]))
	if err := errors.Join(errRead, errDecode, errRow, errLock); err != nil {
		return err
	}

	if live != n.Incarnation.Live || n.Locked || lock.State != writesOpen || lock.Consumers != n.Consumers ||
		lock.Versioning != n.Versioning || b.Versioning != n.Versioning || n.ObjectLock != (b.ObjectLock != nil) {
		return fmt.Errorf("the register has %+v, the write lock row %+v, and the bucket row live=%v, versioning %v, "+
			"object lock %v", n, lock, live, b.Versioning, b.ObjectLock)
	}
	return nil
}

// DecideVersioningForTest changes versioning in the register only, as an interrupted request does. If enforce
// is set, it also writes the write lock row, as a refused deletion did afterwards in versions 0.1 and 0.2.
func DecideVersioningForTest(ctx context.Context, s *Store, b Bucket, v Versioning, enforce bool) error {
	n, err := s.changeWriteRules(ctx, b.Name, b.ID, func(now *nameRecord) error {
		now.Versioning = v
		return nil
	})
	if err != nil || !enforce {
		return err
	}
	return global.Write(ctx, s.global, s.rows.writeLocks, string(b.ID[:]), n.toWriteLockRow(b.Name))
}

// BlockAllButLinksForTest stores a public access block as feature level 1 did, which does not apply to share links.
func BlockAllButLinksForTest(ctx context.Context, s *Store, b Bucket) error {
	return blockSetting.set(ctx, s, b, &policy.PublicAccessBlock{RestrictPublicBuckets: true})
}
