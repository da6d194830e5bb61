package identity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
)

// claimedRefreshInterval is the age at which a sign-in rewrites an unchanged record of the previous sign-in.
const claimedRefreshInterval = 24 * time.Hour

// undecidedGroupsMax limits the undecided memberships of a user, each of which costs every request a local read.
const undecidedGroupsMax = 128

// signInRecord is the result of a user's latest sign-in.
type signInRecord struct {
	Groups []claimedGroup `cbor:"1,keyasint,omitempty"`
	At     int64          `cbor:"2,keyasint,omitempty"` // Unix milliseconds
}

// claimedGroup is a membership that counts only while the group has the trust rule that the user matched.
type claimedGroup struct {
	Group     KeyID     `cbor:"1,keyasint"`
	Reference reference `cbor:"2,keyasint"`
	Rule      RuleID    `cbor:"3,keyasint"`
	// Undecided is set if the token neither satisfied nor contradicted the rule. The user then gets nothing from the
	// group, but every Deny for the group applies, so that withholding a claim is never an advantage.
	Undecided bool `cbor:"4,keyasint,omitempty"`
}

// SingleSignOn finds the user, the groups or the role for the token of an OpenID provider, by their trust rules. The
// caller verifies the token. It is safe for concurrent use.
type SingleSignOn struct {
	*dependencies
	providers *Providers
	store     *Store // reserves the name of a new user
}

// SignIn returns the user who signs in with the verified claims of a token, and the user's trust rule for them.
// It finds the user by issuer and subject only. If there is none and the claims match the rule of a group, it
// creates a user with the given name. It records the groups that the claims match.
//
// Errors: ErrDenied, with the reason; ErrTooMany; *quorum.Error.
func (sso *SingleSignOn) SignIn(ctx context.Context, issuer string, claims map[string]any,
	name string) (Key, RuleID, error) {
	sub, _ := claims["sub"].(string)
	rule := TrustRule{Issuer: issuer, Claims: map[string]string{"sub": sub}}
	if rule.findProblem(KindUser) != "" {
		return Key{}, "", refusal("the token has no usable claim sub")
	}
	if _, err := sso.providers.Get(ctx, issuer); err != nil {
		return Key{}, "", err
	}

	groups, err := sso.matchGroups(issuer, claims)
	if err != nil {
		return Key{}, "", err
	}

	id := UserID(name)
	switch users, err := sso.keys.findUsers(rule.ID()); {
	case err != nil:
		return Key{}, "", err
	case len(users) > 1:
		return Key{}, "", refusal("the subject %.100q belongs to both %s and %s", sub, users[0].id, users[1].id)
	case len(users) == 1:
		id = users[0].id
	case !slices.ContainsFunc(groups, func(g claimedGroup) bool { return !g.Undecided }):
		return Key{}, "", refusal("no user has the subject %.100q, and the token matches the trust rule of no group",
			sub)
	case name == "":
		return Key{}, "", refusal("the claim that names new users is missing or not verified")
	case CheckIdentityName(name) != nil:
		return Key{}, "", refusal("%v", CheckIdentityName(name))
	}

	row, stamp, err := sso.keys.readKeyForChange(ctx, id)
	previous := row
	if err == nil && row.findRule(rule.ID()) == nil {
		row, err = sso.newUserRow(ctx, id, row, rule, stamp)
	}
	if err != nil {
		return Key{}, "", err
	}
	if row.Disabled.Value {
		return Key{}, "", refusal("%s is disabled", id)
	}

	now, last := sso.env.Wall(), row.Claimed.Value
	isDue := !slices.Equal(groups, last.Groups) ||
		now.Sub(time.UnixMilli(last.At).UTC()).Abs() >= claimedRefreshInterval
	// A later reservation may belong to a failed sign-in with other groups, whose record can still arrive.
	if isDue || row.hasReservationAfter(row.Claimed.Stamp) {
		row.Claimed = row.Claimed.Set(stamp, signInRecord{Groups: groups, At: now.UnixMilli()})
		if err = sso.keys.reserveStamp(ctx, id, previous, stamp); err == nil {
			err = sso.keys.writeRow(ctx, id, row)
		}
		if err != nil && isDue {
			return Key{}, "", err
		}
		if err != nil { // a sign-in that changes nothing needs no write quorum
			sso.env.Warn("failed to record a sign-in", "user", id, "err", err)
		}
	}
	k, _ := sso.keys.currentKey(id, row)
	return k, rule.ID(), nil
}

// matchGroups returns the groups in this node's copy that have a trust rule which the claims satisfy or leave
// undecided. An undecided group is recorded even if it restricts nobody yet, because a Deny may be added later.
func (sso *SingleSignOn) matchGroups(issuer string, claims map[string]any) ([]claimedGroup, error) {
	var matched, undecided []claimedGroup
	rows, err := sso.keys.scanKeys(KindGroup, issuer)
	for _, row := range rows {
		g := claimedGroup{Group: row.id, Reference: row.reference()}
		g.Rule = row.matchRule(issuer, claims, ruleSatisfied)
		if g.Rule != "" {
			matched = append(matched, g)
		} else {
			g.Rule = row.matchRule(issuer, claims, ruleUndecided)
			if g.Rule != "" {
				g.Undecided = true
				undecided = append(undecided, g)
			}
		}
	}

	switch {
	case len(matched) > MembershipsMax:
		return nil, refusal("the token matches %d groups; at most %d", len(matched), MembershipsMax)
	case len(undecided) > undecidedGroupsMax:
		return nil, refusal("the token lacks claims that the trust rules of %d groups need, such as those of %s: "+
			"have the provider send them", len(undecided), undecided[0].Group)
	}
	return append(matched, undecided...), err
}

// newUserRow wins a name for a person who signs in for the first time, and returns the row to write. A name
// that a user or an access key has ever had is not available, because policies and home folders may refer to it.
func (sso *SingleSignOn) newUserRow(ctx context.Context, id KeyID, row keyRow, rule TrustRule, stamp hlc.Stamp) (keyRow,
	error) {
	taken := refusal("the name %s is or was in use: ask an operator to create a user for the subject %.100q",
		id.Name(), rule.Claims["sub"])
	key, err := sso.keys.readQuorumRow(ctx, KeyID(id.Name()))
	if err != nil {
		return row, err
	}
	if row.State.Stamp != 0 || key.State.Stamp != 0 {
		return row, taken
	}

	quota, err := sso.store.config.DefaultQuota()
	if err != nil {
		return row, err
	}
	if err := sso.store.checkIdentityCount(KindUser); err != nil {
		return row, err
	}
	if won, err := sso.store.claimName(ctx, id, 0, string(rule.ID())); err != nil {
		return row, err
	} else if !won {
		return row, taken
	}

	// The lowest timestamp loses against every later change, should this write be delayed while another sign-in
	// of the same person creates the user.
	const first hlc.Stamp = 1
	row.State = row.State.Set(first, keyState{
		Live:       true,
		Secret:     NewSecret(sso.env),
		Created:    stamp.Time().UnixMilli(),
		QuotaBytes: quota,
	})
	row.Trust = row.Trust.JoinKey(rule.ID(), crdt.LWW[*TrustRule]{Stamp: first, Value: &rule})
	return row, nil
}

// MatchRole returns a role, and its trust rule that the verified claims of a token satisfy.
//
// Errors: ErrDenied, which does not reveal whether the role exists; *quorum.Error.
func (sso *SingleSignOn) MatchRole(ctx context.Context, id KeyID, issuer string,
	claims map[string]any) (Key, RuleID, error) {
	row, err := sso.keys.findKeyRow(ctx, id)
	if err != nil && !errors.Is(err, ErrNoSuchKey) {
		return Key{}, "", err
	}
	k, ok := row.toKey(id)
	rule := row.matchRule(issuer, claims, ruleSatisfied)
	if !ok || k.Kind() != KindRole || k.Disabled || rule == "" {
		return Key{}, "", refusal("%.80s does not exist, is disabled, or has no trust rule for the subject %.200q",
			id, fmt.Sprint(claims["sub"]))
	}
	return k, rule, nil
}
