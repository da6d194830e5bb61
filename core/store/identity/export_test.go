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

// StampKey writes an access key as a member whose clock is ahead would.
func (s *Store) StampKey(ctx context.Context, k Key, ahead time.Duration) error {
	_, err := s.writeKey(ctx, k, keyRow{}, s.clock.Wall().Add(ahead))
	return err
}

// DelayRotation reads a key now, and returns a function that writes it with a new secret and a current timestamp.
// The write must be refused. The function then delivers the old row as anti-entropy would.
func (s *Store) DelayRotation(id KeyID) func(context.Context) error {
	row, errRead := global.ReadLocal(s.global, s.rows.keys, string(id))
	return func(ctx context.Context) error {
		k, _ := row.toKey(id)
		k.Secret = NewSecret(s.env)
		if _, err := s.writeKey(ctx, k, row, s.clock.Wall()); err == nil {
			return errors.New("the write of a collected key was acknowledged")
		}
		encoded, err := s.rows.keys.EncodeRow([]byte(id), row)
		return errors.Join(errRead, err, s.tables.Store.UpdateLocal(ctx, func(rows func([]byte) *replica.Tx) error {
			return rows(replica.GlobalPK()).ApplyRows([]replica.Row{encoded})
		}))
	}
}

// ChangePasswordAround is a change of the password by a node whose clock is ahead. It calls between after it has read
// the row, and before it writes.
func (s *Store) ChangePasswordAround(ctx context.Context, c *Caller, secret string, between func()) error {
	_, err := s.changeCredential(ctx, c, func(cred *credential, stamp hlc.Stamp) error {
		between()
		hash, err := s.passwords.Hash(ctx, secret)
		cred.Password = cred.Password.Set(stamp.Add(5*time.Second), hash)
		return err
	})
	return err
}

// DeleteLocally is a DeleteKey that is interrupted once this node has the tombstone.
func (s *Store) DeleteLocally(ctx context.Context, id KeyID) error {
	row, errRead := global.ReadLocal(s.global, s.rows.keys, string(id))
	row = keyRow{Generation: row.Generation + 1, Born: row.Born}
	row.State.Stamp = s.clock.Wall()
	encoded, err := s.rows.keys.EncodeRow([]byte(id), row)
	return errors.Join(errRead, err, s.tables.Apply(ctx, replica.GlobalPK(), []replica.Row{encoded}))
}

// ConfirmBirth asks this node to confirm a range tombstone for one birth.
func (s *Store) ConfirmBirth(ctx context.Context, born hlc.Stamp) error {
	ranges := []replica.BirthRange{{First: born, Last: born}}
	_, err := s.tables.Store.ConfirmRanges(ctx, ranges, func(kv.Reader) error { return nil })
	return err
}

// DelayEnabling prepares the write that enables a row, and returns a function that sends it.
func (s *Store) DelayEnabling(ctx context.Context, id KeyID) func() error {
	row, stamp, err := s.readKeyForChange(ctx, id)
	row.Disabled = row.Disabled.Set(stamp, false)
	return func() error {
		if err != nil {
			return err
		}
		return global.Write(ctx, s.global, s.rows.keys, string(id), row)
	}
}
