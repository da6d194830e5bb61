package identity

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"granary/core/store/internal/global"
	"granary/core/store/table/replica"
)

// ErrDeletedName refuses a new row with the name of a deleted one, unless Key.ReuseName is set. Otherwise an import
// or a script that is repeated would undo a revocation.
var ErrDeletedName = errors.New("its name was deleted here")

// generatedKey matches the ID and the secret of a generated access key, separated by a space. The IDs of Garage have
// the same form, but its secrets do not.
var generatedKey = regexp.MustCompile(`^GK[0-9a-f]{24} [\w-]{40}$`)

// IsGeneratedKey reports whether PutKey may have generated an ID and a secret. The tombstone of such a key is soon
// collected, so a key of this form that does not exist may have been deleted.
func IsGeneratedKey(id KeyID, secret string) bool {
	return generatedKey.MatchString(string(id) + " " + secret)
}

// namesake returns the access key that has the name of a user, or the user who has the name of an access key. In a
// policy, a bare name stands for both. ok is false if there can be none.
func (k KeyID) namesake() (other KeyID, ok bool) {
	if k.Kind() == KindUser {
		return KeyID(k.Name()), k.ReservesUserName()
	}
	return UserID(string(k)), k.ReservesUserName()
}

// policyPrincipals returns the names by which bucket policies refer to a row, and to no other live row.
func policyPrincipals(id KeyID, namesake keyRow) (names []string) {
	if id.Kind() != KindAccessKey {
		names = append(names, string(id))
	}
	if (id.Kind() == KindAccessKey || id.Kind() == KindUser) && !namesake.State.Value.Live {
		names = append(names, id.Name())
	}
	return names
}

// readNamesake reads the namesake of a row from a quorum. It returns the zero row if there is none.
func (s *Store) readNamesake(ctx context.Context, id KeyID) (keyRow, error) {
	other, ok := id.namesake()
	if !ok {
		return keyRow{}, nil
	}
	return s.keys.readQuorumRow(ctx, other)
}

// removeAccess removes the grants and policy statements of a deleted row.
func (s *Store) removeAccess(ctx context.Context, id KeyID) error {
	namesake, err := s.readNamesake(ctx, id)
	if err != nil {
		return err
	}
	return s.config.RemoveFromBuckets(ctx, id, policyPrincipals(id, namesake))
}

// prepareCreation is called before k is created, with its tombstone or the zero row as read from a quorum. It is the
// one place that refuses a deleted name. It sets NamesakeGeneration, which keeps late policies from applying to the
// row. If a name is reused, it removes the grants and policy statements of the deleted row. They remain if the
// deletion was interrupted, or if access was granted at the same time.
func (s *Store) prepareCreation(ctx context.Context, k Key, row *keyRow) error {
	id := k.ID
	namesake, err := s.readNamesake(ctx, id)
	if err != nil {
		return err
	}
	row.NamesakeGeneration = namesake.Generation
	if !row.isTombstone() && !namesake.isTombstone() {
		return nil
	}
	if !k.ReuseName {
		return fmt.Errorf("%s: %w", k.Describe(), ErrDeletedName)
	}
	return s.config.RemoveFromBuckets(ctx, id, policyPrincipals(id, namesake))
}

func (k keyRow) isTombstone() bool { return k.Generation > 0 && !k.State.Value.Live }

// IsDeletedName reports whether id is free in this node's copy, and a deleted row had the same name in policies.
//
// Errors: store errors.
func (s *Store) IsDeletedName(id KeyID) (bool, error) {
	row, err := global.ReadLocal(s.global, s.keys.table, string(id))
	if err != nil {
		return false, err
	}
	if row.State.Value.Live {
		return false, nil
	}
	var namesake keyRow
	if other, ok := id.namesake(); ok {
		namesake, err = global.ReadLocal(s.global, s.keys.table, string(other))
	}
	return row.isTombstone() || namesake.isTombstone(), err
}

// DeletedName is the ID of a row that has been deleted at least once.
type DeletedName struct {
	ID KeyID
	// Principals holds the names by which bucket policies refer to the row.
	Principals []string
	// Recreated is the creation time of the user, group or role that has the ID now, or zero if there is none.
	Recreated time.Time
}

// DeletedNames returns the deleted names in this node's copy, sorted by ID. It omits access keys that were imported
// again, because their rows do not show that.
func (s *Store) DeletedNames() (deleted []DeletedName, err error) {
	err = s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		err := s.keys.table.Scan(r, nil, nil, func(sort []byte, row keyRow) bool {
			id := KeyID(sort)
			isReusedName := row.Generation > 0 && id.Kind() != KindAccessKey
			if row.isTombstone() || isReusedName {
				deleted = append(deleted, DeletedName{ID: id, Recreated: fromMillis(row.State.Value.Created)})
			}
			return true
		})

		for i := 0; i < len(deleted) && err == nil; i++ {
			var namesake keyRow
			if other, ok := deleted[i].ID.namesake(); ok {
				namesake, _, err = s.keys.table.Get(r, []byte(other))
			}
			deleted[i].Principals = policyPrincipals(deleted[i].ID, namesake)
		}
		return err
	})
	return deleted, err
}
