package identity

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/store/internal/global"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// keyTable reads and writes the rows of the table of access keys, which also holds share links, users, groups and
// roles. It is the layer below Store and the sign-in methods, and checks no permissions.
type keyTable struct {
	env    rt.Env
	tables *table.Tables
	global *global.Client
	table  replica.Table[keyRow]
	cache  *global.RowCache[keyRow]
}

// readCachedRow reads a row from this node's copy. Unlike readLocalKey, it does not recognize a collected row.
func (t *keyTable) readCachedRow(id KeyID) (keyRow, error) {
	return t.cache.ReadLocal(t.global, t.table, string(id))
}

// readQuorumRow reads a row from a quorum. Unlike readQuorumKey, it does not recognize a collected row.
func (t *keyTable) readQuorumRow(ctx context.Context, id KeyID) (keyRow, error) {
	return global.ReadQuorum(ctx, t.global, t.table, "key", string(id))
}

// writeRow writes a row as it is, with the timestamps that the caller has set.
func (t *keyTable) writeRow(ctx context.Context, id KeyID, row keyRow) error {
	return global.Write(ctx, t.global, t.table, string(id), row)
}

// readLocalKey reads a row from this node's copy, for a caller who knows of an incarnation with the given birth.
// If that was collected, it returns a tombstone. A missing row would look like one that has not arrived yet.
func (t *keyTable) readLocalKey(id KeyID, born hlc.Stamp) (keyRow, error) {
	row, err := t.readCachedRow(id)
	if err != nil {
		return row, err
	}
	if row.State.Stamp != 0 {
		return row, nil
	}
	collected, err := t.tables.Store.IsCollected(born)
	if collected {
		row = keyRow{Generation: generationDeleted, Born: born}
	}
	return row, err
}

// readQuorumKey reads a row from a quorum. A voter that has collected the row returns no tombstone that would override
// the copy of a rolled-back voter, so this node's own record of the deletion does that.
func (t *keyTable) readQuorumKey(ctx context.Context, id KeyID) (keyRow, error) {
	row, err := t.readQuorumRow(ctx, id)
	if err != nil {
		return row, err
	}
	if row.Born == 0 {
		return row, nil
	}
	local, err := t.readLocalKey(id, row.Born)
	if local.Generation == generationDeleted {
		return local, nil
	}
	return row, err
}

// findKeyRow returns a live row. The quorum confirmation of an unknown ID is rate limited, because the request
// may not be authenticated yet; see limit.WithTrust.
func (t *keyTable) findKeyRow(ctx context.Context, id KeyID) (keyRow, error) {
	return t.lookUpKeyRow(ctx, id, false)
}

// lookUpKeyRow implements findKeyRow. An offline lookup needs no lease, and cannot confirm that an ID is unknown.
func (t *keyTable) lookUpKeyRow(ctx context.Context, id KeyID, offline bool) (keyRow, error) {
	if !offline {
		if err := t.tables.AwaitLease(ctx); err != nil {
			return keyRow{}, fmt.Errorf("access key %.40q: %w", id, err)
		}
	}

	row, err := t.readCachedRow(id)
	if err != nil {
		return row, err
	}
	if row.State.Value.Live {
		return row, nil
	}
	if err := t.global.AdmitLookupMiss(ctx, "access key", string(id)); err != nil {
		return keyRow{}, err
	}
	if offline {
		return keyRow{}, fmt.Errorf("key %q: %w", id, table.ErrOffline)
	}

	row, err = t.readQuorumKey(ctx, id)
	if err == nil && !row.State.Value.Live {
		return keyRow{}, errMissing(id)
	}
	return row, err
}

// scanKeys returns the live rows in this node's copy whose ID is of the given kind, sorted by ID. It decodes
// only rows whose encoding contains text, which makes a search among thousands of rows cheap.
func (t *keyTable) scanKeys(kind Kind, text string) (rows []namedRow, err error) {
	err = t.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) (failed error) {
		needle := []byte(text)
		visit := func(raw replica.Row) bool {
			if !bytes.Contains(raw.Value, needle) {
				return true
			}
			row := namedRow{id: KeyID(raw.Sort)}
			row.keyRow, failed = t.table.Decode(raw.Value)
			if row.State.Value.Live {
				rows = append(rows, row)
			}
			return failed == nil
		}

		for _, at := range kind.keyRanges() {
			if err := t.table.ScanRows(r, at[0], at[1], visit); err != nil || failed != nil {
				return errors.Join(err, failed)
			}
		}
		return nil
	})
	return rows, err
}

// findUsers returns the users in this node's copy that have a trust rule.
func (t *keyTable) findUsers(rule RuleID) ([]namedRow, error) {
	rows, err := t.scanKeys(KindUser, string(rule))
	return slices.DeleteFunc(rows, func(r namedRow) bool { return r.findRule(rule) == nil }), err
}

// isDeleted reports whether this node knows that the target of a reference was deleted.
func (t *keyTable) isDeleted(id KeyID, ref reference) bool {
	row, err := t.readLocalKey(id, ref.Born)
	return err == nil && row.Generation > ref.Generation
}

// isOrphaned reports whether a rule names an access key or user that this node knows to be deleted.
func (t *keyTable) isOrphaned(rule TrustRule) bool {
	return rule.Key != "" && t.isDeleted(rule.Key, rule.Reference)
}

// currentKey is like keyRow.toKey, but omits the memberships in deleted groups and the trust in deleted keys.
func (t *keyTable) currentKey(id KeyID, row keyRow) (Key, bool) {
	k, ok := row.toKey(id)
	k.Trust = slices.DeleteFunc(k.Trust, t.isOrphaned)
	k.Groups = slices.DeleteFunc(k.Groups, func(group KeyID) bool {
		m, _ := row.Groups.Get(group)
		return t.isDeleted(group, *m.Value)
	})
	k.Claimed = slices.DeleteFunc(k.Claimed, func(group KeyID) bool {
		return slices.ContainsFunc(row.Claimed.Value.Groups, func(c claimedGroup) bool {
			return c.Group == group && t.isDeleted(group, c.Reference)
		})
	})
	return k, ok
}

// readKeyForChange is global.ReadForChange for the table of access keys.
func (t *keyTable) readKeyForChange(ctx context.Context, id KeyID) (keyRow, hlc.Stamp, error) {
	return global.ReadForChange(ctx, t.global, t.table, "key", string(id))
}

// writeKey writes row with the secrets and settings of k. Only those that differ from row get the new timestamp, so
// the write undoes no concurrent change of another. It still sends all fields, so that no node sees a row without the
// policy or the status that it had at the time.
func (t *keyTable) writeKey(ctx context.Context, k Key, row keyRow, stamp hlc.Stamp) (Key, error) {
	state := row.State.Value
	if old, exists := row.toKey(k.ID); exists {
		row.Settings.recordChanges(old, k, stamp)
	} else {
		state = keyState{
			Live:            true,
			Name:            k.Name,
			CreateBuckets:   k.CreateBuckets,
			Created:         k.Created.UnixMilli(),
			Expires:         toMillis(k.Expires),
			QuotaBytes:      k.QuotaBytes,
			ObjectLock:      k.EnableObjectLock,
			SetDates:        k.SetDates,
			Parent:          k.Parent,
			ParentReference: state.ParentReference,
			Limit:           k.Limit,
			Share:           k.Share,
		}
	}

	if k.Secret != state.Secret {
		state.PreviousStamp = 0
		if k.PreviousSecret != "" && k.PreviousSecret == state.Secret {
			state.PreviousStamp = row.State.Stamp
		}
		state.Secret, state.PreviousSecret = k.Secret, k.PreviousSecret
		state.PreviousSecretUntil = toMillis(k.PreviousSecretUntil)
	}
	setIfChanged(&row.State, stamp, state)

	row.SignedOut = max(row.SignedOut, k.SignedOut)
	k, _ = t.currentKey(k.ID, row)
	return k, t.writeRow(ctx, k.ID, row)
}

// endSessionsIn makes a write of k and row end the user's sessions, as EndSessions does.
func (t *keyTable) endSessionsIn(k *Key, row *keyRow, stamp hlc.Stamp) {
	k.Secret = NewSecret(t.env)
	k.PreviousSecret = ""
	k.PreviousSecretUntil = time.Time{}
	k.SignedOut, row.SecretRevoked = max(stamp.Time().UnixMilli(), k.SignedOut+1), row.State.Stamp
}
