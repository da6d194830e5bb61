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
)

// Backup saves and restores everything that a Store holds. It is safe for concurrent use.
type Backup struct {
	store *Store
}

// BackupEntry is an identity provider, a row of the table of access keys or an admin token, with its secrets.
type BackupEntry struct {
	Provider string // the issuer
	Token    string // the hash of the secret
	Key      KeyID
	Row      []byte // the encoded table row
	// Deleted is set if Key was deleted, and the entry only keeps its name from being taken again by accident.
	Deleted bool
}

// ListEntries returns the entries in this node's copy, in an order in which they can be restored. The caller must
// have waited for the lease.
func (b *Backup) ListEntries() (all []BackupEntry, err error) {
	keys, err := b.keysInRestoreOrder()
	if err != nil {
		return nil, err
	}
	var errSeal error
	add := func(e BackupEntry, kind codec.Kind, row any) {
		sealed, err := codec.Seal(kind, 1, row)
		e.Row = sealed
		all, errSeal = append(all, e), errors.Join(errSeal, err)
	}

	// Deleted names come first, because people can sign in as soon as the provider and a group are restored. A
	// row with a birth has a generated ID, and its tombstone would soon be collected anyway. The form of an ID
	// does not show that, because those of Garage look the same.
	errNames := global.ScanLocal(b.store.global, b.store.keys.table, "", func(id string, row keyRow) {
		if row.isTombstone() && row.Born == 0 {
			add(BackupEntry{Key: KeyID(id), Deleted: true}, kindKey, row)
		}
	})
	errProviders := global.ScanLocal(b.store.global, b.store.Providers.table, "", func(issuer string, row providerRow) {
		if row.State.Value != nil {
			add(BackupEntry{Provider: issuer}, kindProvider, row)
		}
	})
	for _, k := range keys {
		add(BackupEntry{Key: k.id, Deleted: k.isTombstone()}, kindKey, k.keyRow)
	}

	// A restore binds a token to its owner by name, so those that were revoked through their owner are left out.
	errTokens := b.store.AdminTokens.scanTokens(func(hash string, row tokenRow) {
		owner := row.State.Value.Owner
		isOwner := func(k namedRow) bool {
			return k.id == owner.User && k.Generation == owner.Generation && k.TokenEpoch <= owner.Epoch
		}
		if owner.User == "" || slices.ContainsFunc(keys, isOwner) {
			add(BackupEntry{Token: hash}, kindToken, row)
		}
	})
	return all, errors.Join(errNames, errProviders, errTokens, errSeal)
}

// DescribeCredential returns the kind and the name of the credential or group that restoring the entry revives. The
// kind is empty if there is none.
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
	case !live:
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
func (b *Backup) RestoreToken(ctx context.Context, hash string, saved []byte) error {
	row, err := codec.Load[tokenRow](saved, kindToken)
	if err != nil {
		return err
	}
	if len(hash) != len(hashSecret("")) {
		return ErrInvalidToken
	}
	existing, err := global.ReadLocal(b.store.global, b.store.AdminTokens.table, hash)
	if err != nil {
		return err
	}
	if existing.State.Stamp != 0 { // an earlier attempt may not have reached a quorum
		return global.Write(ctx, b.store.global, b.store.AdminTokens.table, hash, existing)
	}

	if owner := &row.State.Value.Owner; owner.User != "" {
		user, err := b.store.keys.readQuorumKey(ctx, owner.User)
		if err != nil {
			return err
		}
		if !user.State.Value.Live {
			return errMissing(owner.User)
		}
		owner.Generation, owner.Epoch = user.Generation, user.TokenEpoch
	}
	if row.State.Stamp, err = b.store.clock.Now(ctx); err != nil {
		return err
	}
	return b.store.tables.Store.CreateWithBirth(ctx, func(born hlc.Stamp) error {
		row.Born = born
		return global.Write(ctx, b.store.global, b.store.AdminTokens.table, hash, row)
	})
}

// keysInRestoreOrder returns the live rows of the table of access keys, each after the rows that it refers to. A
// restore resolves references by name, so those to deleted rows and removed providers are left out. An
// access key that the interrupted deletion of its user has left behind is returned as a tombstone.
func (b *Backup) keysInRestoreOrder() ([]namedRow, error) {
	providers, err := b.store.Providers.List()
	if err != nil {
		return nil, err
	}

	var all, children, trusting []namedRow
	for _, kind := range [...]Kind{KindGroup, KindRole, KindUser, KindAccessKey} {
		rows, err := b.store.keys.scanKeys(kind, "")
		if err != nil {
			return nil, err
		}

		for _, row := range rows {
			row.Groups = row.Groups.FilterMap(func(id KeyID, m crdt.LWW[*reference]) (crdt.LWW[*reference], bool) {
				return m, m.Value != nil && !b.store.keys.isDeleted(id, *m.Value)
			})
			trustsKeys := false
			row.Trust = row.Trust.FilterMap(func(_ RuleID, r crdt.LWW[*TrustRule]) (crdt.LWW[*TrustRule], bool) {
				if r.Value != nil && r.Value.Key != "" {
					trustsKeys = true
					return r, b.isRestorable(r.Value.Key, r.Value.Reference)
				}
				return r, r.Value != nil &&
					slices.ContainsFunc(providers, func(p Provider) bool { return p.Issuer == r.Value.Issuer })
			})

			claimed := &row.Claimed.Value.Groups
			*claimed = slices.DeleteFunc(*claimed,
				func(c claimedGroup) bool { return b.store.keys.isDeleted(c.Group, c.Reference) })
			state := row.State.Value
			if trustsKeys {
				trusting = append(trusting, row)
			} else if state.Parent == "" {
				all = append(all, row)
			} else if !b.store.keys.isDeleted(state.Parent, state.ParentReference) {
				children = append(children, row)
			} else if row.Born == 0 {
				children = append(children, namedRow{row.id, keyRow{Generation: row.Generation + 1}})
			}
		}
	}
	return slices.Concat(all, children, trusting), nil
}

// isRestorable reports whether the target of a reference is part of a backup.
func (b *Backup) isRestorable(id KeyID, ref reference) bool {
	row, err := b.store.keys.readLocalKey(id, ref.Born)
	state := row.State.Value
	return err == nil && state.Live && row.Generation == ref.Generation &&
		(state.Parent == "" || !b.store.keys.isDeleted(state.Parent, state.ParentReference))
}

// RestoreProvider recreates a provider from the Row of its BackupEntry. It is idempotent.
//
// Errors: those of codec.Load and Providers.Put.
func (b *Backup) RestoreProvider(ctx context.Context, saved []byte) error {
	row, err := codec.Load[providerRow](saved, kindProvider)
	if err != nil {
		return err
	}
	if row.State.Value == nil {
		return ErrInvalidProvider
	}
	return b.store.Providers.Put(ctx, *row.State.Value)
}

// RestoreKey recreates a row of any kind from the Row of its BackupEntry. It is idempotent.
//
// Errors: ErrKeyExists; those of codec.Load and CreateIdentity.
func (b *Backup) RestoreKey(ctx context.Context, id KeyID, saved []byte) error {
	row, err := codec.Load[keyRow](saved, kindKey)
	if err != nil {
		return err
	}

	k, ok := row.toKey(id)
	if !ok {
		return b.restoreDeletedName(ctx, id)
	}
	k.ReuseName = true // the backup may also have a deleted namesake, which has been restored before

	now, err := b.store.keys.readQuorumRow(ctx, id)
	if err != nil {
		return err
	}
	if existing, ok := now.toKey(id); ok && existing.Secret != k.Secret {
		return fmt.Errorf("access key %.40q: %w", id, ErrKeyExists)
	}
	if k.Kind() < KindUser {
		_, err = b.store.PutKey(ctx, k)
		return err
	}
	if !now.State.Value.Live {
		if _, err := b.store.CreateIdentity(ctx, k); err != nil {
			return err
		}
	}

	if err := b.restoreSignIn(ctx, k.ID, row.Claimed.Value); err != nil {
		return err
	}
	if err := b.restoreSessionLog(ctx, k.ID, row.Sessions); err != nil {
		return err
	}
	return b.restoreCredential(ctx, k.ID, row.Credential)
}

// restoreSessionLog keeps signed-out sessions ended, because the restored user has the secret that signed them.
func (b *Backup) restoreSessionLog(ctx context.Context, id KeyID, saved sessionLog) error {
	if saved.Floor == 0 && saved.Entries.Len() == 0 {
		return nil
	}
	row, _, err := b.store.keys.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	if !row.State.Value.Live {
		return nil
	}
	row.Sessions = row.Sessions.Join(saved)
	return b.store.keys.writeRow(ctx, id, row)
}

// ReservesUserName reports whether a row with the ID, even a deleted one, keeps sign-ins from taking a name. The
// generated IDs of access keys and share links do not, because they contain capital letters.
func (k KeyID) ReservesUserName() bool {
	return (k.Kind() == KindUser || k.Kind() == KindAccessKey) && CheckIdentityName(k.Name()) == nil
}

// restoreDeletedName records that a row once existed, unless the cluster has a row with its ID.
func (b *Backup) restoreDeletedName(ctx context.Context, id KeyID) error {
	if !isPrintable(string(id)) || len(id) > KeyIDMax {
		return errMissing(id)
	}
	row, stamp, err := b.store.keys.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	if row.State.Stamp == 0 {
		row = keyRow{State: crdt.LWW[keyState]{Stamp: stamp}, Generation: 1}
	}
	return b.store.keys.writeRow(ctx, id, row) // an earlier attempt may not have reached a quorum
}

// restoreSignIn restores the groups of a user's last sign-in, whose policies may restrict the user's keys. It
// keeps the record of a later sign-in.
func (b *Backup) restoreSignIn(ctx context.Context, id KeyID, record signInRecord) error {
	if record.At == 0 {
		return nil
	}
	row, stamp, err := b.store.keys.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	if !row.State.Value.Live || row.Claimed.Stamp != 0 {
		return nil
	}
	for i, claimed := range record.Groups {
		group, err := b.store.keys.readQuorumRow(ctx, claimed.Group)
		if err != nil {
			return err
		}
		if !group.State.Value.Live {
			return errMissing(claimed.Group)
		}
		record.Groups[i].Reference = group.reference()
	}
	row.Claimed = row.Claimed.Set(stamp, record)
	return b.store.keys.writeRow(ctx, id, row)
}

// restoreCredential restores a credential from a backup, unless the user has been invited since. An open invitation
// is not restored, because it may have been used after the backup was made.
func (b *Backup) restoreCredential(ctx context.Context, id KeyID, saved credential) error {
	if !saved.hasPassword() {
		return nil
	}
	row, stamp, err := b.store.keys.readKeyForChange(ctx, id)
	if err != nil {
		return err
	}
	if !row.State.Value.Live {
		return nil
	}
	if row.Credential.Generation.Stamp == 0 {
		// The lowest generation loses against a concurrent invitation.
		saved.Generation = credentialGeneration{Stamp: 1}
		saved.Invitation.Stamp, saved.Password.Stamp = stamp, stamp
		row.Credential = saved
	}
	return b.store.keys.writeRow(ctx, id, row) // an earlier attempt may not have reached a quorum
}
