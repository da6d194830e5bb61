package identity

import (
	"context"
	"fmt"
)

// operatorClaim begins the value that operators propose for the register of a name.
const operatorClaim = "operator"

// generationPrefix begins the name of the register that decides who replaces a deleted user, group or role.
const generationPrefix = "generation/"

// nameRegister returns the write-once Paxos register that decides who creates a generation of a user, group or role.
func nameRegister(id KeyID, generation uint64) string {
	if generation == 0 {
		return string(id)
	}
	return generationPrefix + fmt.Sprintf("%d/%s", generation, id)
}

// claimName proposes a claimant for a generation of a row, and reports whether it has won.
func (s *Store) claimName(ctx context.Context, id KeyID, generation uint64, claimant string) (bool, error) {
	winner, err := s.registers.Decide(ctx, nameRegister(id, generation), []byte(claimant))
	return string(winner) == claimant, err
}

// claimForOperator wins the name of a new user, group or role. The fields of a row are merged separately, so two
// creations that both wrote it would add up their permissions. The claim is a hash of the settings, which lets the same
// command finish an interrupted creation.
func (s *Store) claimForOperator(ctx context.Context, k Key, generation uint64) error {
	if k.ID.Kind() == KindAccessKey {
		return nil
	}
	won, err := s.claimName(ctx, k.ID, generation, operatorClaim+k.hashSettings())
	if err == nil && !won {
		err = fmt.Errorf("%s: %w: a sign-in or a creation with other settings has taken the name; delete the %s to "+
			"release it", k.ID, ErrIdentityExists, k.Kind())
	}
	return err
}

// hashSettings returns a hash of the fields with which a user, group or role is created, except for its secret.
func (k Key) hashSettings() string {
	var rules []RuleID
	for _, rule := range k.Trust {
		rules = append(rules, rule.ID())
	}
	return hashSecret(fmt.Sprintf("%q %q %q %q %q %v", k.Name, k.Policy, k.Scope, k.Groups, rules,
		[]any{k.Disabled, k.CreateBuckets, k.EnableObjectLock, k.SetDates, k.QuotaBytes}))
}

// isNameClaimed reports whether a creation or a sign-in has won a generation of a row, and may still write it.
func (s *Store) isNameClaimed(ctx context.Context, id KeyID, generation uint64) (bool, error) {
	if id.Kind() == KindAccessKey {
		return false, nil
	}
	claimant, err := s.registers.Read(ctx, nameRegister(id, generation))
	return claimant != nil, err
}
