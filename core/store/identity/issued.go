package identity

import (
	"context"
	"errors"

	"granary/core/store/table"
)

// IssueKey is PutKey for a new access key or share link of a caller. The request may have been authorized before the
// caller's session ended, and RevokeIssued may have finished since. The session is therefore checked against a quorum
// after the write: either this check finds that it has ended, or RevokeIssued finds the key.
//
// Errors: those of PutKey; ErrDenied. The secret is withheld after any error.
func (s *Store) IssueKey(ctx context.Context, c *Caller, k Key) (Key, error) {
	k, err := s.PutKey(ctx, k)
	if err == nil && c.Session != nil {
		err = s.confirmCaller(ctx, c)
		if errors.Is(err, ErrDenied) {
			_ = s.DeleteKey(ctx, k.ID) // a key that is left is of no use without its secret
		}
	}
	if err != nil {
		return Key{}, err
	}
	return k, nil
}

// confirmCaller resolves a caller again, with its row as read from a quorum.
func (s *Store) confirmCaller(ctx context.Context, c *Caller) error {
	row, err := s.keys.readQuorumKey(ctx, c.Key.ID)
	if err != nil {
		return err
	}
	r := resolver{s: s, ctx: ctx}
	_, err = r.resolve(namedRow{c.Key.ID, row.Join(c.rows[0].keyRow)}, c.Session, c.secret)
	return err
}

// RevokeIssued deletes the access keys, share links and admin tokens of a user whose sessions have just ended.
// Other nodes may honor those sessions for table.LeaseDuration, so it waits that long, and then also deletes
// whatever they have created.
//
// Errors: *quorum.Error and context errors, after which the call should be repeated.
func (s *Store) RevokeIssued(ctx context.Context, id KeyID) error {
	row, err := s.keys.readQuorumKey(ctx, id)
	if err != nil {
		return err
	}

	// Deleting tokens is not enough, because a token can create its successor between the scan and the deletion.
	if row.State.Value.Live {
		row.TokenEpoch++
		if err := s.keys.writeRow(ctx, id, row); err != nil {
			return err
		}
	}
	revoke := func() error {
		// The scans are local, and the lease does not cover what another node has created a moment ago.
		if err := s.tables.CatchUp(ctx); err != nil {
			return err
		}
		return errors.Join(s.AdminTokens.deleteOwnedBy(ctx, id, row.Generation+1),
			s.deleteChildren(ctx, id, row.Generation+1))
	}

	if err := revoke(); err != nil {
		return err
	}
	if err := s.env.Sleep(ctx, table.LeaseDuration); err != nil {
		return err
	}
	return revoke()
}
