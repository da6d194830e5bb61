package identity

import (
	"context"
	"errors"
	"slices"

	"granary/core/lib/hlc"
	"granary/core/s3/policy"
)

// sessionSource names the access key that assumed a role. The session's secret derives from that of the role, so
// the holder of the key can neither forge nor change these fields.
type sessionSource struct {
	Key       KeyID     `cbor:"1,keyasint"`
	Reference reference `cbor:"2,keyasint,omitzero"`
	// Fingerprint identifies the secret that signed the request to STS; see fingerprintSecret.
	Fingerprint string `cbor:"3,keyasint"`
	// SignedOut is Key.SignedOut of the key's user when the session began.
	SignedOut int64 `cbor:"4,keyasint,omitempty"`
	// RuleAdded is the timestamp of the trust rule, so that removing the rule ends the session for good.
	RuleAdded hlc.Stamp `cbor:"5,keyasint,omitempty"`
}

// fingerprintSecret identifies the secret of an access key. Tokens appear in presigned URLs, so the result is keyed
// with the role's secret, and does not help to guess a weak imported one. No token contains a space, which keeps
// fingerprints distinct from the secrets of sessions.
func fingerprintSecret(roleSecret, keySecret string) string {
	return sessionSecret(roleSecret, "source key "+keySecret)
}

// SourceKey returns the access key that assumed the session's role, or "" for any other session.
func (s *Session) SourceKey() KeyID {
	if s.source == nil {
		return ""
	}
	return s.source.Key
}

// IsPermanentKey reports whether the caller signed with an access key itself. No other caller of STS may obtain
// credentials.
func (c *Caller) IsPermanentKey() bool { return c.Session == nil && c.Key.Kind() == KindAccessKey }

// AssumeRole issues a session of a role to an access key. The role must trust the key or its user, and the caller's
// policies must allow the request, whose connection r describes. It writes nothing.
//
// Errors: ErrDenied, with the reason; those of IssueSession; *quorum.Error.
func (s *Store) AssumeRole(ctx context.Context, c *Caller, id KeyID, r policy.Request, session Session) (Credentials,
	error) {
	if !c.IsPermanentKey() {
		return Credentials{}, refusal("only a permanent access key can assume a role")
	}
	if err := c.checkAssuming(r, id, false); err != nil {
		return Credentials{}, err
	}

	row, err := s.keys.findKeyRow(ctx, id)
	if err != nil && !errors.Is(err, ErrNoSuchKey) {
		return Credentials{}, err
	}
	session.Rule = (TrustRule{Key: c.Key.ID}).ID()
	if !c.matchesRule(row.findRule(session.Rule)) {
		session.Rule = TrustRule{Key: c.ID()}.ID()
	}
	if !c.matchesRule(row.findRule(session.Rule)) {
		return Credentials{}, refusal("%s does not exist, or has no trust rule for %s or its user", id,
			c.Key.Describe())
	}
	role, err := (&resolver{s: s}).usableKey(namedRow{id, row})
	if err != nil {
		return Credentials{}, err
	}
	rule, _ := row.Trust.Get(session.Rule)
	session.source = &sessionSource{
		Key:         c.Key.ID,
		Reference:   c.rows[0].reference(),
		RuleAdded:   rule.Stamp,
		Fingerprint: fingerprintSecret(role.Secret, c.secret),
		SignedOut:   c.Principal.SignedOut,
	}
	return s.IssueSession(role, session)
}

// matchesRule reports whether a rule, which may be nil, names this incarnation of the caller's key or user.
func (c *Caller) matchesRule(rule *TrustRule) bool {
	return rule != nil && slices.ContainsFunc(c.rows, func(row namedRow) bool {
		return row.id == rule.Key && row.Generation == rule.Reference.Generation
	})
}

// checkAssuming checks that an identity policy and every limit allow assuming a role, and that none denies it.
// Conditions are about the request to STS, so they are ignored when an existing session is checked.
func (c *Caller) checkAssuming(r policy.Request, role KeyID, existing bool) error {
	r.Action, r.Key = policy.AssumeRole, string(c.ID())
	if err := c.checkIssuing(r, role, existing); err != nil {
		return err
	}
	allows := func(p namedPolicy) bool { return !p.denyOnly && p.AllowsIssuing(&r, string(role), existing) }
	for _, limit := range c.limits {
		if !allows(limit) {
			return refusal("%s does not allow %s on %s", limit.name, r.Action, role)
		}
	}
	if !slices.ContainsFunc(c.policies, allows) {
		return refusal("no policy of %s allows %s on %s", c.Principal.Describe(), r.Action, role)
	}
	return nil
}

// checkSource checks that the access key behind a role's session could still assume the role. It adds the rows that
// it has read to c, so that a running request is never checked against older ones.
func (r *resolver) checkSource(c *Caller) error {
	source := c.Session.source
	row, err := r.follow(source.Key, source.Reference)
	if err != nil {
		return err
	}

	holder, err := r.resolve(row, nil, "")
	if err != nil {
		return err
	}

	rule, _ := c.rows[0].Trust.Get(c.Session.Rule)
	signed := func(secret string) bool { return fingerprintSecret(c.secret, secret) == source.Fingerprint }
	switch {
	case !slices.ContainsFunc(holder.Key.validSecrets(r.s.env.Wall()), signed):
		return refusal("the secret of %s was replaced", holder.Key.Describe())
	case source.SignedOut < holder.Principal.SignedOut:
		return refusal("%s was signed out after this session began", holder.ID())
	case source.RuleAdded < rule.Stamp:
		return refusal("the trust rule of %s was replaced after this session began", c.Key.ID)
	case !holder.matchesRule(rule.Value):
		return refusal("%s no longer trusts %s", c.Key.ID, holder.Key.Describe())
	}
	c.rows = append(c.rows, holder.rows...)
	return holder.checkAssuming(policy.Request{}, c.Key.ID, true)
}

// bindKeyRule returns a new trust rule for the current incarnation of an access key or user.
func (s *Store) bindKeyRule(ctx context.Context, id KeyID) (*TrustRule, error) {
	row, err := s.keys.readQuorumKey(ctx, id)
	switch {
	case err != nil:
		return nil, err
	case !row.State.Value.Live:
		return nil, errMissing(id)
	case row.State.Value.Share != nil:
		return nil, invalidError("a share link cannot assume a role")
	}
	return &TrustRule{Key: id, Reference: row.reference()}, nil
}
