package identity

import (
	"context"
	"errors"
	"slices"
)

// Binding ties a principal of a bucket policy to the rows that had its name when the policy was written.
type Binding struct {
	Name string `cbor:"1,keyasint"`
	// End is the Lifetime.End of the row whose ID is Name.
	End uint64 `cbor:"2,keyasint,omitempty"`
	// UserEnd is the Lifetime.End of the user with this name, for whom the name of an access key also stands.
	UserEnd uint64 `cbor:"3,keyasint,omitempty"`
}

// excludes reports whether a row has the binding's name, but was created after all the bound rows were deleted. A user
// who is created while the access key of the same name exists shares its statements, and vice versa.
func (b Binding) excludes(row namedRow) bool {
	switch {
	case b.End == 0 && b.UserEnd == 0:
		return false
	case string(row.id) == b.Name:
		return row.Generation >= b.End && row.NamesakeGeneration >= b.UserEnd
	case row.id.Name() == b.Name && row.id.Kind() == KindUser:
		return row.Generation >= b.UserEnd && row.NamesakeGeneration >= b.End
	}
	return false
}

// IsLaterHolder reports whether the caller, its key or one of its groups has taken the name of a binding since.
func (c *Caller) IsLaterHolder(b Binding) bool {
	return c != nil && slices.ContainsFunc(c.rows, b.excludes)
}

// HasChangedHolder reports whether this node's copy shows that the name of a binding is in use, but only by later
// holders.
func (s *Store) HasChangedHolder(b Binding) bool {
	rows, err := s.readHolders(b.Name)
	live := slices.DeleteFunc(rows[:], func(row namedRow) bool { return !row.State.Value.Live })
	isBound := func(row namedRow) bool { return !b.excludes(row) }
	return err == nil && len(live) > 0 && !slices.ContainsFunc(live, isBound)
}

// IsKeptByUser reports whether this node's copy shows that a binding still applies to the user with its name, but not
// to the access key that has taken that name since.
func (s *Store) IsKeptByUser(b Binding) bool {
	rows, err := s.readHolders(b.Name)
	key, user := rows[0], rows[1]
	return err == nil && key.State.Value.Live && b.excludes(key) && user.State.Value.Live && !b.excludes(user)
}

// readHolders reads the rows for a Binding's End and UserEnd from this node's copy.
func (s *Store) readHolders(name string) ([2]namedRow, error) {
	own, errOwn := s.keys.readLocalKey(KeyID(name), 0)
	user, errUser := s.keys.readLocalKey(UserID(name), 0)
	return [2]namedRow{{KeyID(name), own}, {UserID(name), user}}, errors.Join(errOwn, errUser)
}

// BindPrincipals binds names to their latest holders.
//
// Errors and cost: those of table.Tables.CatchUp.
func (s *Store) BindPrincipals(ctx context.Context, names []string) (bindings []Binding, err error) {
	if len(names) == 0 {
		return nil, nil
	}
	if err := s.tables.CatchUp(ctx); err != nil { // this replaces two quorum reads for each name
		return nil, err
	}
	for _, name := range names {
		rows, err := s.readHolders(name)
		if err != nil {
			return nil, err
		}
		bindings = append(bindings, Binding{Name: name, End: rows[0].end(), UserEnd: rows[1].end()})
	}
	return bindings, nil
}

// BindOwner returns the Lifetime.End for the owner of a new bucket.
//
// Errors: *quorum.Error. Cost: no round trip if the row is live in this node's copy, which has authorized the request.
func (s *Store) BindOwner(ctx context.Context, id KeyID) (uint64, error) {
	row, err := s.keys.readLocalKey(id, 0)
	if err == nil && !row.State.Value.Live {
		row, err = s.keys.readQuorumKey(ctx, id)
	}
	return row.end(), err
}
