package identity

import (
	"context"
	"errors"
	"time"

	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/store/internal/global"
	"granary/core/store/table/replica"
)

// StampKeyForTest writes an access key as a member whose clock is ahead would.
func StampKeyForTest(ctx context.Context, s *Store, k Key, ahead time.Duration) error {
	_, err := s.keys.writeKey(ctx, k, keyRow{}, s.clock.Wall().Add(ahead))
	return err
}

// DelayRotationForTest reads a key now, and returns a function that writes it with a new secret and a current
// timestamp. The write must be refused. The function then delivers the old row as anti-entropy would.
func DelayRotationForTest(s *Store, id KeyID) func(context.Context) error {
	row, errRead := global.ReadLocal(s.global, s.keys.table, string(id))
	return func(ctx context.Context) error {
		k, _ := row.toKey(id)
		k.Secret = NewSecret(s.env)
		if _, err := s.keys.writeKey(ctx, k, row, s.clock.Wall()); err == nil {
			return errors.New("the write of a collected key was acknowledged")
		}
		encoded, err := s.keys.table.EncodeRow([]byte(id), row)
		return errors.Join(errRead, err, s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
			return rows(replica.GlobalPK()).ApplyRows([]replica.Row{encoded})
		}))
	}
}

// ChangePasswordAroundForTest is a change of the password by a node whose clock is ahead. It calls between
// after it has read the row, and before it writes.
func ChangePasswordAroundForTest(ctx context.Context, s *Store, c *Caller, secret string, between func()) error {
	_, err := s.Passwords.changeCredential(ctx, c, func(cred *credential, stamp hlc.Stamp) error {
		between()
		hash, err := s.Passwords.hasher.Hash(ctx, secret)
		cred.Password = cred.Password.Set(stamp.Add(5*time.Second), hash)
		return err
	})
	return err
}

// DeleteLocallyForTest is a DeleteKey that is interrupted once this node has the tombstone.
func DeleteLocallyForTest(ctx context.Context, s *Store, id KeyID) error {
	row, errRead := global.ReadLocal(s.global, s.keys.table, string(id))
	row = keyRow{Generation: row.Generation + 1, Born: row.Born}
	row.State.Stamp = s.clock.Wall()
	encoded, err := s.keys.table.EncodeRow([]byte(id), row)
	return errors.Join(errRead, err, s.tables.Apply(ctx, replica.GlobalPK(), []replica.Row{encoded}))
}

// UnbindLinkForTest stores a share link as feature level 1 did, without the creation time of its bucket.
func UnbindLinkForTest(ctx context.Context, s *Store, id KeyID) error {
	row, stamp, err := s.keys.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	row.State.Stamp, row.State.Value.Share.BucketCreated = stamp, 0
	return s.keys.writeRow(ctx, id, row)
}

// ConfirmBirthForTest asks this node to confirm a range tombstone for one birth.
func ConfirmBirthForTest(ctx context.Context, s *Store, born hlc.Stamp) error {
	ranges := []replica.BirthRange{{First: born, Last: born}}
	_, err := s.tables.Store.ConfirmRanges(ctx, ranges, func(kv.Reader) error { return nil })
	return err
}

// DelaySetDisabledForTest prepares a write that only disables or enables a row, and returns a function that sends it.
// Versions 0.1 and 0.2 disabled a user in this way, without ending its sessions.
func DelaySetDisabledForTest(ctx context.Context, s *Store, id KeyID, disabled bool) func() error {
	row, stamp, err := s.keys.readKeyForChange(ctx, id)
	row.Disabled = row.Disabled.Set(stamp, disabled)
	return func() error {
		if err != nil {
			return err
		}
		return s.keys.writeRow(ctx, id, row)
	}
}
