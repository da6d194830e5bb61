package identity

import (
	"context"
	"slices"
	"time"
)

// An OpenID provider does not report that it has removed a person. Their access keys, share links and admin tokens
// therefore pause unless they keep signing in. A pause is derived from the dates alone, so a sign-in resumes them.
const (
	// SignInInterval is how long the keys and links of a provider's user work after their last sign-in.
	SignInInterval = 90 * 24 * time.Hour
	// PauseNotice is how long before a pause the user and the operators are told.
	PauseNotice = 14 * 24 * time.Hour
)

// SignInLimit stores the date from which the cluster applies SignInInterval. Nothing pauses until that long after it,
// so that an upgrade cuts nobody off.
type SignInLimit struct {
	// Read returns the date from this node's copy, or the zero time if there is none.
	Read func() (time.Time, error)
	// Start stores the present date, unless there is one or the feature level is too low.
	Start func(context.Context) error
}

// StartSignInLimit begins to apply SignInInterval, if the cluster has a provider's user and has not begun yet.
//
// Errors: *quorum.Error.
func (s *Store) StartSignInLimit(ctx context.Context) error {
	start, err := s.config.SignInLimit.Read()
	if err != nil {
		return err
	}
	if !start.IsZero() {
		return nil
	}
	users, err := s.keys.scanKeys(KindUser, "")
	if !slices.ContainsFunc(users, namedRow.usesProvider) {
		return err
	}
	return s.config.SignInLimit.Start(ctx)
}

// pauseTime returns the time at which the keys and links of a principal pause, or the zero time if they never do.
func (s *Store) pauseTime(principal namedRow) (time.Time, error) {
	if principal.id.Kind() != KindUser || !principal.usesProvider() {
		return time.Time{}, nil
	}
	start, err := s.config.SignInLimit.Read()
	if start.IsZero() {
		return time.Time{}, err
	}
	last := principal.Claimed.Value.At
	if last == 0 { // the user has had no reason to sign in before getting a trust rule
		for _, rule := range principal.Trust.All() {
			last = max(last, rule.Stamp.Time().UnixMilli())
		}
	}
	return fromMillis(max(last, start.UnixMilli())).Add(SignInInterval), nil
}

// Pause is the time at which the keys and links of a user stop working, unless the user signs in.
type Pause struct {
	User KeyID
	At   time.Time
}

// DuePauses returns the pauses that have begun or begin within PauseNotice, sorted by user. It omits disabled users,
// and those who have no valid key, link or token.
func (s *Store) DuePauses() (due []Pause, err error) {
	now := s.env.Wall()
	start, err := s.config.SignInLimit.Read()
	if start.IsZero() || now.Sub(start) < SignInInterval-PauseNotice {
		return nil, err
	}
	users, err := s.keys.scanKeys(KindUser, "")
	if err != nil {
		return nil, err
	}
	tokens, err := s.AdminTokens.List()
	if err != nil {
		return nil, err
	}
	hasValidChild := map[KeyID]bool{}
	for _, t := range tokens {
		if !hasExpired(t.Expires, now) {
			hasValidChild[t.Owner.User] = true
		}
	}
	children, err := s.keys.scanKeys(KindAccessKey, string(UserID("")))
	for _, row := range children {
		if k, _ := row.toKey(row.id); !k.Disabled && !hasExpired(k.Expires, now) {
			hasValidChild[k.Parent] = true
		}
	}
	for i := 0; i < len(users) && err == nil; i++ {
		var at time.Time
		at, err = s.pauseTime(users[i])
		if hasValidChild[users[i].id] && !users[i].Disabled.Value && hasExpired(at, now.Add(PauseNotice)) {
			due = append(due, Pause{users[i].id, at})
		}
	}
	return due, err
}
