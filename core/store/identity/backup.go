package identity

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/internal/global"
	"granary/core/store/table/replica"
)

// BackupEntry is an identity provider, a row of the table of access keys or an admin token, with its secrets.
type BackupEntry struct {
	Provider string // the issuer
	Token    string // the hash of the secret
	Key      KeyID
	Row      []byte // the encoded table row
	// Deleted is set if Key was deleted, and the entry only keeps sign-ins from taking its name.
	Deleted bool
}

// BackupIdentities returns the entries in this node's copy, in an order in which they can be restored. The caller must
// have waited for the lease.
func (s *Store) BackupIdentities() (all []BackupEntry, err error) {
	keys, err := s.keysInRestoreOrder()
	if err != nil {
		return nil, err
	}
	tokens, err := s.backupTokens(keys)
	if err != nil {
		return nil, err
	}
	err = s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		var failed error
		add := func(one BackupEntry, kind codec.Kind, row any) bool {
			one.Row, failed = codec.Seal(kind, 1, row)
			all = append(all, one)
			return failed == nil
		}

		// Deleted names come first, because people can sign in as soon as the provider and a group are restored.
		err := s.rows.keys.Scan(r, nil, nil, func(id []byte, row keyRow) bool {
			return !row.isTombstone() || !KeyID(id).reservesUserName() ||
				add(BackupEntry{Key: KeyID(id), Deleted: true}, kindKey, row)
		})
		if err == nil && failed == nil {
			err = s.rows.providers.Scan(r, nil, nil, func(issuer []byte, row providerRow) bool {
				return row.State.Value == nil || add(BackupEntry{Provider: string(issuer)}, kindProvider, row)
			})
		}
		for i := 0; i < len(keys) && err == nil && failed == nil; i++ {
			add(BackupEntry{Key: keys[i].id}, kindKey, keys[i].keyRow)
		}
		return errors.Join(err, failed)
	})
	return append(all, tokens...), err
}

// backupTokens returns the admin tokens, except those that were revoked through their owner. A restore binds a token to
// its owner by name.
func (s *Store) backupTokens(keys []namedRow) (all []BackupEntry, failed error) {
	err := s.scanTokens(func(hash string, row tokenRow) {
		owner := row.State.Value.Owner
		isOwner := func(k namedRow) bool {
			return k.id == owner.User && k.Generation == owner.Generation && k.TokenEpoch <= owner.Epoch
		}
		if owner.User == "" || slices.ContainsFunc(keys, isOwner) {
			sealed, err := codec.Seal(kindToken, 1, row)
			all, failed = append(all, BackupEntry{Token: hash, Row: sealed}), errors.Join(failed, err)
		}
	})
	return all, errors.Join(err, failed)
}

// DescribeCredential returns the kind and the name of the credential that restoring the entry revives. The kind is
// empty if there is none.
func (e BackupEntry) DescribeCredential() (kind, name string) {
	switch {
	case e.Provider != "":
		return "identity provider", e.Provider
	case e.Token != "":
		row, _ := codec.Load[tokenRow](e.Row, kindToken) // the restore reports an undecodable row
		return "admin token", row.State.Value.Name
	}

	row, _ := codec.Load[keyRow](e.Row, kindKey)
	switch k, live := row.toKey(e.Key); {
	case !live || k.Kind() == KindGroup:
		return "", ""
	case k.Share != nil:
		return k.Kind().String(), fmt.Sprintf("%s to %q", k.ID, k.Share.Bucket+"/"+k.Share.Prefix)
	case k.Kind() == KindAccessKey && k.Name != "":
		return k.Kind().String(), fmt.Sprintf("%s (%s)", k.ID, k.Name)
	default:
		return k.Kind().String(), k.ID.Name()
	}
}

// RestoreToken recreates an admin token from its BackupEntry, unless it has been deleted in this cluster. The caller
// must have caught up. It is idempotent.
//
// Errors: ErrInvalidToken; ErrNoSuchIdentity if its owner is missing; those of codec.Load; *quorum.Error.
func (s *Store) RestoreToken(ctx context.Context, hash string, saved []byte) error {
	row, err := codec.Load[tokenRow](saved, kindToken)
	if err != nil {
		return err
	}
	if len(hash) != len(hashSecret("")) {
		return ErrInvalidToken
	}
	existing, err := global.ReadLocal(s.global, s.rows.tokens, hash)
	if err != nil {
		return err
	}
	if existing.State.Stamp != 0 { // an earlier attempt may not have reached a quorum
		return global.Write(ctx, s.global, s.rows.tokens, hash, existing)
	}

	if owner := &row.State.Value.Owner; owner.User != "" {
		user, err := s.readQuorumKey(ctx, owner.User)
		if err != nil {
			return err
		}
		if !user.State.Value.Live {
			return errMissing(owner.User)
		}
		owner.Generation, owner.Epoch = user.Generation, user.TokenEpoch
	}
	if row.State.Stamp, err = s.clock.Now(ctx); err != nil {
		return err
	}
	return s.tables.Store.CreateWithBirth(ctx, func(born hlc.Stamp) error {
		row.Born = born
		return global.Write(ctx, s.global, s.rows.tokens, hash, row)
	})
}

// keysInRestoreOrder returns the live rows of the table of access keys, each after the rows that it refers to. A
// restore resolves references by name, so those to deleted rows and removed providers are left out.
func (s *Store) keysInRestoreOrder() ([]namedRow, error) {
	providers, err := s.Providers()
	if err != nil {
		return nil, err
	}

	var all, children, trusting []namedRow
	for _, kind := range [...]Kind{KindGroup, KindRole, KindUser, KindAccessKey} {
		rows, err := s.scanKeys(kind, "")
		if err != nil {
			return nil, err
		}

		for _, row := range rows {
			row.Groups = row.Groups.FilterMap(func(id KeyID, m crdt.LWW[*reference]) (crdt.LWW[*reference], bool) {
				return m, m.Value != nil && !s.isDeleted(id, *m.Value)
			})
			trustsKeys := false
			row.Trust = row.Trust.FilterMap(func(_ RuleID, r crdt.LWW[*TrustRule]) (crdt.LWW[*TrustRule], bool) {
				if r.Value != nil && r.Value.Key != "" {
					trustsKeys = true
					return r, s.isRestorable(r.Value.Key, r.Value.Reference)
				}
				return r, r.Value != nil &&
					slices.ContainsFunc(providers, func(p Provider) bool { return p.Issuer == r.Value.Issuer })
			})

			claimed := &row.Claimed.Value.Groups
			*claimed = slices.DeleteFunc(*claimed,
				func(c claimedGroup) bool { return s.isDeleted(c.Group, c.Reference) })
			state := row.State.Value
			if trustsKeys {
				trusting = append(trusting, row)
			} else if state.Parent == "" {
				all = append(all, row)
			} else if !s.isDeleted(state.Parent, state.ParentReference) {
				children = append(children, row)
			}
		}
	}
	return slices.Concat(all, children, trusting), nil
}

// isRestorable reports whether the target of a reference is part of a backup.
func (s *Store) isRestorable(id KeyID, ref reference) bool {
	row, err := s.readLocalKey(id, ref.Born)
	state := row.State.Value
	return err == nil && state.Live && row.Generation == ref.Generation &&
		(state.Parent == "" || !s.isDeleted(state.Parent, state.ParentReference))
}

// RestoreProvider recreates a provider from the Row of its BackupEntry. It is idempotent.
//
// Errors: those of codec.Load and PutProvider.
func (s *Store) RestoreProvider(ctx context.Context, saved []byte) error {
	row, err := codec.Load[providerRow](saved, kindProvider)
	if err != nil {
		return err
	}
	if row.State.Value == nil {
		return ErrInvalidProvider
	}
	return s.PutProvider(ctx, *row.State.Value)
}

// RestoreKey recreates a row of any kind from the Row of its BackupEntry. It is idempotent.
//
// Errors: ErrKeyExists; those of codec.Load and CreateIdentity.
func (s *Store) RestoreKey(ctx context.Context, id KeyID, saved []byte) error {
	row, err := codec.Load[keyRow](saved, kindKey)
	if err != nil {
		return err
	}

	k, ok := row.toKey(id)
	if !ok {
		return s.restoreDeletedName(ctx, id)
	}

	now, err := global.ReadQuorum(ctx, s.global, s.rows.keys, "key", string(id))
	if err != nil {
		return err
	}
	if existing, ok := now.toKey(id); ok && existing.Secret != k.Secret {
		return fmt.Errorf("access key %.40q: %w", id, ErrKeyExists)
	}
	if k.Kind() < KindUser {
		_, err = s.PutKey(ctx, k)
		return err
	}
	if !now.State.Value.Live {
		if _, err := s.CreateIdentity(ctx, k); err != nil {
			return err
		}
	}

	if err := s.restoreSignIn(ctx, k.ID, row.Claimed.Value); err != nil {
		return err
	}
	if err := s.restoreSessionLog(ctx, k.ID, row.Sessions); err != nil {
		return err
	}
	return s.restoreCredential(ctx, k.ID, row.Credential)
}

// restoreSessionLog keeps signed-out sessions ended, because the restored user has the secret that signed them.
func (s *Store) restoreSessionLog(ctx context.Context, id KeyID, saved sessionLog) error {
	if saved.Floor == 0 && saved.Entries.Len() == 0 {
		return nil
	}
	row, _, err := s.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	if !row.State.Value.Live {
		return nil
	}
	row.Sessions = row.Sessions.Join(saved)
	return global.Write(ctx, s.global, s.rows.keys, string(id), row)
}

// reservesUserName reports whether a row with the ID, even a deleted one, keeps sign-ins from taking a name. The
// generated IDs of access keys and share links do not, because they contain capital letters.
func (k KeyID) reservesUserName() bool {
	return (k.Kind() == KindUser || k.Kind() == KindAccessKey) && CheckIdentityName(k.Name()) == nil
}

// restoreDeletedName records that a user or access key once existed, unless the cluster has a row with its ID.
func (s *Store) restoreDeletedName(ctx context.Context, id KeyID) error {
	if !id.reservesUserName() {
		return errMissing(id)
	}
	row, stamp, err := s.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	if row.State.Stamp == 0 {
		row = keyRow{State: crdt.LWW[keyState]{Stamp: stamp}, Generation: 1}
	}
	return global.Write(ctx, s.global, s.rows.keys, string(id), row) // an earlier attempt may not have reached a quorum
}

// restoreSignIn restores the groups of a user's last sign-in, whose policies may restrict the user's keys. It
// keeps the record of a later sign-in.
func (s *Store) restoreSignIn(ctx context.Context, id KeyID, record signInRecord) error {
	if record.At == 0 {
		return nil
	}
	row, stamp, err := s.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	if !row.State.Value.Live || row.Claimed.Stamp != 0 {
		return nil
	}
	for i, claimed := range record.Groups {
		group, err := global.ReadQuorum(ctx, s.global, s.rows.keys, "key", string(claimed.Group))
		if err != nil {
			return err
		}
		if !group.State.Value.Live {
			return errMissing(claimed.Group)
		}
		record.Groups[i].Reference = group.reference()
	}
	row.Claimed = row.Claimed.Set(stamp, record)
	return global.Write(ctx, s.global, s.rows.keys, string(id), row)
}
