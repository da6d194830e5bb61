package identity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// signOutBatchSize is the number of users that EndSessionsAfterRollback rewrites in one transaction.
const signOutBatchSize = 256

var errSignOutPending = fmt.Errorf("%w: this node was restored, and is ending all sessions and invitations",
	quorum.ErrUnavailable)

// EndSessionsAfterRollback ends the sessions and the open invitation of every user in this node's copy. It is needed
// when the copy has gone back in time and no replica has the later state, in which a session may have been ended or
// an invitation used. Access keys, share links, admin tokens, passwords and passkeys do not change.
//
// It needs no quorum and sends no message; the rows reach other nodes like any that they lack. After an error or a
// crash, call it again.
//
// Errors: those of the clock and the kv store.
// Cost: one transaction for every signOutBatchSize users.
func (s *Store) EndSessionsAfterRollback(ctx context.Context) error {
	// A corrupt row authenticates nobody, and must not keep the node from serving everybody else.
	var users []namedRow
	start, end := KindUser.keyRange()
	err := s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		// After a read error, however, the row may return with all its sessions.
		for _, id := range s.keys.table.SortKeys(r, start, end) {
			if _, _, err := s.keys.table.GetRow(r, id); errors.Is(err, replica.ErrReadFailed) {
				return err
			}
		}
		return s.keys.table.ScanReadable(r, start, end, func(id []byte, row keyRow) bool {
			if row.State.Value.Live {
				users = append(users, namedRow{KeyID(id), row})
			}
			return true
		})
	})
	if err != nil {
		return fmt.Errorf("list the users: %w", err)
	}

	for batch := range slices.Chunk(users, s.env.BatchLimit("identity: sign-outs per batch", signOutBatchSize)) {
		if err := s.signOutLocally(ctx, batch); err != nil {
			return fmt.Errorf("end the sessions of %s and other users: %w", batch[0].id, err)
		}
	}
	s.signedOutAfterRollback.Store(true)
	return nil
}

func (s *Store) signOutLocally(ctx context.Context, users []namedRow) error {
	rows := make([]replica.Row, len(users))
	for i, user := range users {
		stamp, err := s.clock.NowAfter(ctx, max(user.MaxStamp(), user.Credential.Invitation.Stamp))
		if err != nil {
			return err
		}
		if rows[i], err = s.keys.table.EncodeRow([]byte(user.id), user.signedOut(stamp, NewSecret(s.env))); err != nil {
			return err
		}
	}
	return s.tables.Apply(ctx, replica.GlobalPK(), rows)
}

// signedOut returns the row of a user as EndSessions would leave it, and with an open invitation expired.
func (k keyRow) signedOut(stamp hlc.Stamp, secret string) keyRow {
	state := k.State.Value
	state.Secret = secret
	state.PreviousSecret = ""
	state.PreviousSecretUntil = 0
	state.PreviousStamp = 0
	k.SecretRevoked, k.State = k.State.Stamp, k.State.Set(stamp, state)
	k.SignedOut = max(stamp.Time().UnixMilli(), k.SignedOut+1)

	// The invitation keeps its generation, so that a password survives if another replica has seen it accepted.
	if !k.Credential.invitedUntil().IsZero() {
		terms := k.Credential.Invitation.Value
		terms.Expires = min(terms.Expires, stamp.Time().Add(-invitationBackdating).UnixMilli())
		k.Credential.Invitation = k.Credential.Invitation.Set(stamp, terms)
	}
	return k
}

// invitationBackdating is how far into the past the expiry of an ended invitation is moved, so that it has also
// expired on a node whose clock is behind.
const invitationBackdating = 24 * time.Hour

// checkSignedOut refuses sessions and invitations until EndSessionsAfterRollback has run, if it must. A restored store
// normally serves nothing before then, but it does as soon as the other replicas are declared lost.
// The caller must read the user's row only afterwards.
func (s *Store) checkSignedOut(ctx context.Context) error {
	if err := s.tables.AwaitLease(ctx); err != nil { // that declaration may arrive during this wait
		return err
	}
	if !s.signedOutAfterRollback.Load() && s.config.IsUncorrectable() {
		return errSignOutPending
	}
	return nil
}
