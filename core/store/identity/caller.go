package identity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/s3/policy"
	"granary/core/store/internal/global"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Caller is the authenticated sender of a request, with all that Decide needs to know about it. A nil *Caller
// is an anonymous sender. A Caller must not be modified.
type Caller struct {
	Key       Key      // the row whose secret signed the request
	Principal Key      // the parent of Key if it has one, and otherwise Key
	Session   *Session // nil for permanent credentials
	Groups    []Key    // the principal's groups
	// PausesAt is when Key stops working unless its user signs in at their provider; zero if it never does.
	PausesAt time.Time

	aliases  []string      // the IDs of Key and Groups, where they differ from the principal's
	policies []namedPolicy // the identity policies of the principal and its groups
	limits   []namedPolicy // policies that must each allow a request
	secret   string        // the secret of Key that signed the request; empty if none was presented
	rows     []namedRow    // the rows that the caller was resolved from

	possibleGroups []string // the IDs of the groups with an undecided membership; see claimedGroup
	scopeExpired   bool     // set by ConsoleSessions.Authenticate
}

// namedPolicy is a policy with its description for messages, such as "the policy of group/staff".
type namedPolicy struct {
	*policy.Policy
	name     string
	denyOnly bool // its Allow statements do not count
}

// NewCaller returns the caller for an access key that is not stored, and has neither a parent nor groups.
func NewCaller(k Key) *Caller {
	c := &Caller{Key: k, Principal: k}
	c.addPolicy(nil, &c.policies, k.Policy, "the policy of ", &k)
	return c
}

// ID returns the ID of the principal, or "" for an anonymous sender. Ownership, quotas and rates count by it.
func (c *Caller) ID() KeyID {
	if c == nil {
		return ""
	}
	return c.Principal.ID
}

// SigningKey returns Key with the secret that signed the request, which may be the previous one of a rotation. A
// session issued from it ends when that secret does, or at the principal's next EndSessions.
func (c *Caller) SigningKey() Key {
	k := c.Key
	k.Secret, k.SignedOut = c.secret, c.Principal.SignedOut
	return k
}

func (c *Caller) addPolicy(cache *global.PolicyCache, list *[]namedPolicy, document, title string, of *Key) {
	if document != "" {
		*list = append(*list, namedPolicy{Policy: cache.LoadIdentity(document), name: title + of.Describe()})
	}
}

// refusalError is ErrDenied with the rule that refused.
type refusalError string

// Error returns the rule.
func (e refusalError) Error() string { return string(e) }

// Unwrap returns ErrDenied.
func (refusalError) Unwrap() error { return ErrDenied }

func refusal(format string, args ...any) error { return refusalError(fmt.Sprintf(format, args...)) }

// ResolveCaller returns the caller of a request whose signature was verified with one of signer.Secrets.
//
// Errors: ErrDenied, with the reason; *quorum.Error.
// Cost: no round trip, unless this node's copy lacks the parent, a group or a provider.
func (s *Store) ResolveCaller(ctx context.Context, signer Signer, secret string) (*Caller, error) {
	at := slices.Index(signer.Secrets, secret)
	if at < 0 {
		return nil, refusal("the secret is not valid")
	}
	r := resolver{s: s, ctx: ctx, offline: signer.offline}
	return r.resolve(namedRow{signer.Key.ID, signer.row}, signer.Session, signer.rowSecrets[at])
}

// CallerFor returns the caller that a row of any kind would be, narrowed by a session policy unless that is
// empty. It asks for no proof of identity.
//
// Errors: those of Store.Key, of ResolveCaller, and of IssueSession for the policy.
func (s *Store) CallerFor(ctx context.Context, id KeyID, sessionPolicy string) (*Caller, error) {
	row, err := s.keys.findKeyRow(ctx, id)
	if err != nil {
		return nil, err
	}
	var session *Session
	if sessionPolicy != "" {
		session = &Session{Key: id, Use: UseS3}
		if session.Policy, err = compactSessionPolicy(sessionPolicy); err != nil {
			return nil, err
		}
	}
	r := resolver{s: s, ctx: ctx}
	return r.resolve(namedRow{id, row}, session, "")
}

// CallerIfEnabled is like CallerFor without a session policy, but also accepts a row that has expired, is disabled or
// has a disabled parent. It shows what the row could do before, and must not be used to authorize a request.
func (s *Store) CallerIfEnabled(ctx context.Context, id KeyID) (*Caller, error) {
	row, err := s.keys.findKeyRow(ctx, id)
	if err != nil {
		return nil, err
	}
	r := resolver{s: s, ctx: ctx, ignoresStatus: true}
	return r.resolve(namedRow{id, row}, nil, "")
}

// LocalCaller returns the caller that a row would be according to this node's copy, or else the reason why its
// requests are refused. Both are zero if the copy cannot be read. It is for reports, and must not authorize a request.
func (s *Store) LocalCaller(id KeyID) (c *Caller, inactiveReason string) {
	r := resolver{s: s}
	c, err := r.refresh(&Caller{Key: Key{ID: id}})
	if errors.Is(err, ErrDenied) {
		return nil, err.Error()
	}
	return c, ""
}

// RefreshCaller resolves the caller of a running request again. As at AWS, the expiry of its session is ignored.
//
// Errors: as for ResolveCaller.
func (s *Store) RefreshCaller(ctx context.Context, c *Caller) (*Caller, error) {
	if err := s.tables.AwaitLease(ctx); err != nil {
		return nil, err
	}
	r := resolver{s: s, ctx: ctx, known: c.rows}
	return r.refresh(c)
}

// resolver reads the rows that make up a Caller.
type resolver struct {
	s *Store
	// ctx is nil in the periodic check of running requests, which must not wait for other nodes. That check
	// ignores a group until its row arrives, which the lease bounds like any other change.
	ctx   context.Context
	known []namedRow // rows read earlier, which may be newer than this node's copy
	// offline makes a row that has not reached this node an error; see FindSignerOffline.
	offline bool
	// ignoresStatus accepts rows that are disabled or have expired; see CallerIfEnabled.
	ignoresStatus bool
}

// readMissingRow reads a row that has not reached this node from a quorum.
func readMissingRow[T any](r *resolver, t replica.Table[T], fetch, sort string) (row T, err error) {
	if r.offline {
		return row, fmt.Errorf("%s %q: %w", fetch, sort, table.ErrOffline)
	}
	return global.ReadQuorum(r.ctx, r.s.global, t, fetch, sort)
}

func (r *resolver) refresh(c *Caller) (*Caller, error) {
	row, err := r.readLocal(c.Key.ID, 0)
	if err != nil {
		return nil, err
	}
	return r.resolve(namedRow{c.Key.ID, row}, c.Session, c.secret)
}

func (r *resolver) resolve(row namedRow, session *Session, secret string) (*Caller, error) {
	c := &Caller{Session: session, secret: secret, rows: []namedRow{row}}
	var err error
	if c.Key, err = r.usableKey(row); err != nil {
		return nil, err
	}
	if secret != "" && !slices.Contains(c.Key.validSecrets(r.s.env.Wall()), secret) {
		return nil, refusal("the secret of %s was replaced", c.Key.Describe())
	}
	if session != nil && session.signIn != nil {
		if err := session.signIn.check(row.keyRow); err != nil {
			return nil, err
		}
	}
	if c.HasPassword() && row.usesProvider() {
		return nil, errUsesProvider(row.id)
	}
	if c.HasPassword() && !row.Credential.admits(session.Rule) {
		return nil, refusal("the password of %s was changed or reset", row.id)
	}
	if session != nil && session.Rule != "" && !c.HasPassword() {
		if ok, err := r.isRuleActive(row.keyRow, session.Rule); err != nil {
			return nil, err
		} else if !ok {
			return nil, refusal("the trust rule of %s that admitted this session, or its provider, was removed", row.id)
		}
	}
	if session != nil && session.source != nil {
		if err := r.checkSource(c); err != nil {
			return nil, err
		}
	}
	c.Principal = c.Key
	if c.Key.Parent != "" {
		if row, err = r.follow(c.Key.Parent, row.State.Value.ParentReference); err != nil {
			return nil, err
		}
		if c.Principal, err = r.usableKey(row); err != nil {
			return nil, err
		}
		if err := r.checkPause(c, row); err != nil {
			return nil, err
		}
		// CallerFor has no secret, and its session is hypothetical.
		if session != nil && secret != "" && session.signedOut < c.Principal.SignedOut {
			return nil, refusal("%s was signed out after this session began", row.id)
		}
		c.rows, c.aliases = append(c.rows, row), append(c.aliases, string(c.Key.ID))
	}
	c.addPolicy(r.s.limits, &c.limits, c.Key.Limit, "the limit of ", &c.Key)
	c.addPolicy(r.s.limits, &c.limits, c.Key.Share.limit(), "the scope of ", &c.Key)
	c.addPolicy(r.s.policies, &c.policies, c.Principal.Policy, "the policy of ", &c.Principal)
	if err := r.addGroups(c, row.keyRow); err != nil {
		return nil, err
	}

	// The holder of an access key can derive a session without asking STS, so a Deny of AssumeRole is also checked at
	// each use. Conditions are about the request to STS, and cannot be checked here.
	if session != nil && c.Key.Kind() == KindAccessKey {
		if err := c.checkIssuing(policy.Request{Action: policy.AssumeRole}, "role/"+SelfRole, true); err != nil {
			return nil, err
		}
	}
	if session != nil && session.Policy != "" {
		limit := r.s.limits.LoadIdentity(session.Policy)
		c.limits = append(c.limits, namedPolicy{Policy: limit, name: "the session policy"})
	}
	return c, nil
}

// checkPause sets c.PausesAt, and refuses a key or link that has paused.
func (r *resolver) checkPause(c *Caller, parent namedRow) (err error) {
	c.PausesAt, err = r.s.pauseTime(parent)
	if !r.ignoresStatus && hasExpired(c.PausesAt, r.s.env.Wall()) {
		return refusal("the keys and links of %s are paused until that user signs in to the console again", parent.id)
	}
	return err
}

// usableKey returns the key of a row that is live, enabled and not expired.
func (r *resolver) usableKey(row namedRow) (Key, error) {
	k, ok := row.toKey(row.id)
	if k.Share != nil {
		var err error
		if k.Expires, err = r.s.LinkExpiry(k); err != nil {
			return k, err
		}
	}
	switch {
	case !ok:
		return k, refusal("%s was deleted", row.id.Describe())
	case r.ignoresStatus:
		return k, nil
	case k.Disabled:
		return k, refusal("%s is disabled", k.Describe())
	case hasExpired(k.Expires, r.s.env.Wall()):
		return k, refusal("%s has expired", k.Describe())
	}
	return k, nil
}

// addGroups adds the groups of the principal's row to c.
func (r *resolver) addGroups(c *Caller, principal keyRow) error {
	var memberships []claimedGroup
	for id, m := range principal.Groups.All() {
		if m.Value != nil {
			memberships = append(memberships, claimedGroup{Group: id, Reference: *m.Value})
		}
	}
	for _, m := range append(memberships, principal.Claimed.Value.Groups...) {
		row, err := r.follow(m.Group, m.Reference)
		if err != nil {
			return err
		}
		group, counts := row.toKey(row.id)
		if counts && m.Rule != "" {
			if counts, err = r.isRuleActive(row.keyRow, m.Rule); err != nil {
				return err
			}
		}
		if !counts || slices.Contains(c.aliases, string(row.id)) {
			continue
		}

		c.rows = append(c.rows, row)
		if !m.Undecided {
			c.Groups, c.aliases = append(c.Groups, group), append(c.aliases, string(row.id))
			c.addPolicy(r.s.policies, &c.policies, group.Policy, "the policy of ", &group)
			continue
		}
		c.possibleGroups = append(c.possibleGroups, string(row.id))
		if group.Policy != "" {
			c.policies = append(c.policies, namedPolicy{
				Policy:   r.s.policies.LoadIdentity(group.Policy),
				denyOnly: true,
				name:     "the policy of " + string(row.id) + " (the last sign-in lacked the claims to rule it out)",
			})
		}
	}
	return nil
}

// readLocal joins the result of keyTable.readLocalKey with the row as it was read earlier.
func (r *resolver) readLocal(id KeyID, born hlc.Stamp) (keyRow, error) {
	at := slices.IndexFunc(r.known, func(k namedRow) bool { return k.id == id })
	if at < 0 {
		return r.s.keys.readLocalKey(id, born)
	}
	row, err := r.s.keys.readLocalKey(id, r.known[at].Born)
	return row.Join(r.known[at].keyRow), err
}

// follow returns the target of a reference. The row is empty if the target was deleted. A target that has not
// reached this node yet is read from a quorum, and never skipped, because its policy may deny the request.
func (r *resolver) follow(id KeyID, ref reference) (namedRow, error) {
	row, err := r.readLocal(id, ref.Born)
	if err == nil && row.precedes(ref) && r.ctx != nil {
		row, err = readMissingRow(r, r.s.keys.table, "key", string(id))
		if err == nil && row.precedes(ref) {
			err = fmt.Errorf("%s has not reached a quorum yet: %w", id.Describe(), quorum.ErrUnavailable)
		}
	}
	if row.Generation != ref.Generation {
		row = keyRow{}
	}
	return namedRow{id, row}, err
}

// isRuleActive reports whether a row still has a trust rule, and the rule's provider still exists.
func (r *resolver) isRuleActive(row keyRow, id RuleID) (bool, error) {
	rule := row.findRule(id)
	if rule == nil || rule.Key != "" { // see checkSource
		return rule != nil, nil
	}
	provider, err := r.s.Providers.cache.ReadLocal(r.s.global, r.s.Providers.table, rule.Issuer)
	if err == nil && provider.State.Stamp == 0 { // it has not reached this node yet
		if r.ctx == nil {
			return true, nil
		}
		provider, err = readMissingRow(r, r.s.Providers.table, "provider", rule.Issuer)
	}
	return provider.State.Value != nil, err
}

// RecheckCaller resolves the caller of a running request from this node's copy. ok is false if it was revoked.
func (s *Store) RecheckCaller(c *Caller) (_ *Caller, ok bool) {
	if c == nil {
		return nil, true
	}
	r := resolver{s: s, known: c.rows}
	now, err := r.refresh(c)
	if err != nil {
		return c, !errors.Is(err, ErrDenied)
	}
	return now, true
}
