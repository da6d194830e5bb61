package identity

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/password"
	"granary/core/lib/weakpassword"
)

// PasswordLengthMin is the minimum number of characters in the password of a user.
const PasswordLengthMin = 10

// passwordRulePrefix begins the Session.Rule of a built-in sign-in. The IDs of trust rules are hexadecimal.
const passwordRulePrefix = "password:"

// credential holds the secrets of a user's built-in sign-in. It is not part of Key, so no listing can reveal it.
type credential struct {
	Generation credentialGeneration    `cbor:"1,keyasint"`
	Invitation crdt.LWW[invitation]    `cbor:"2,keyasint,omitzero"`
	Password   crdt.LWW[password.Hash] `cbor:"3,keyasint,omitzero"`
	// Passkeys is indexed by passkeyID.
	Passkeys crdt.Map[crdt.StringKey, passkeyEntry] `cbor:"4,keyasint,omitzero"`
}

// credentialGeneration identifies the invitation from which a credential descends. Every other change keeps the
// generation that it read, and so loses against a concurrent invitation regardless of timestamps.
type credentialGeneration struct {
	Stamp     hlc.Stamp `cbor:"1,keyasint"`           // above that of every generation which the inviter has read
	TokenHash string    `cbor:"2,keyasint,omitempty"` // empty in a restored credential
}

func (g credentialGeneration) compare(o credentialGeneration) int {
	return cmp.Or(cmp.Compare(g.Stamp, o.Stamp), cmp.Compare(g.TokenHash, o.TokenHash))
}

// Join implements crdt.Lattice. The higher generation wins, and within one generation the later of each field.
func (c credential) Join(o credential) credential {
	switch order := c.Generation.compare(o.Generation); {
	case order > 0:
		return c
	case order < 0:
		return o
	}
	c.Invitation = c.Invitation.Join(o.Invitation)
	c.Password = c.Password.Join(o.Password)
	c.Passkeys = c.Passkeys.Join(o.Passkeys)
	return c
}

// MaxStamp implements global.TimestampedRow.
func (c credential) MaxStamp() hlc.Stamp { return max(c.Generation.Stamp, c.Password.Stamp) }

func (c credential) hasPassword() bool { return c.Password.Value != "" }

// admits reports whether a session with the given rule began under the current password.
func (c credential) admits(rule RuleID) bool {
	return c.hasPassword() && rule == passwordRule(c.Password.Value)
}

// passwordRule returns the Session.Rule that binds a session to a password, so that a change or reset ends the
// session. Clients can read the rule, but cannot test guesses against it without the salt. The prefix is hashed too,
// because HMAC turns the hash into its plain SHA-256 when it signs device tokens.
func passwordRule(h password.Hash) RuleID {
	return RuleID(passwordRulePrefix + hashSecret(passwordRulePrefix + string(h))[:32])
}

func (r RuleID) isPasswordRule() bool { return strings.HasPrefix(string(r), passwordRulePrefix) }

// HasPassword reports whether the caller's session comes from the built-in sign-in.
func (c *Caller) HasPassword() bool { return c.Session != nil && c.Session.Rule.isPasswordRule() }

// MayHaveAdminScope reports whether groups can give the caller's session AdminScope. They cannot if the invitation
// came from a lower scope, because the inviter may have used it and waited for a promotion.
func (c *Caller) MayHaveAdminScope() bool {
	return !c.HasPassword() || c.rows[0].Credential.Invitation.Value.ByAdmin
}

// Login is the result of a sign-in, from which ConsoleSessions.Open makes a session.
type Login struct {
	User   Key
	Rule   RuleID
	Device string // see password.Attempt.Device; empty after a sign-in through a provider

	passkey crdt.StringKey // the passkeyID, after a sign-in with a passkey
}

// Passwords signs users in with their passwords, and changes them. A user gets the first one through Invitations. It
// is safe for concurrent use.
type Passwords struct {
	*dependencies
	hasher *password.Hasher
}

// SignIn verifies the password of the named user. An unknown user, one without a password and a wrong password cause
// the same work and the same error.
//
// Errors: those of password.Hasher.Verify; ErrDenied for the right password of a disabled user; *quorum.Error.
func (p *Passwords) SignIn(ctx context.Context, name, secret, device string) (Login, error) {
	if err := p.tables.AwaitLease(ctx); err != nil {
		return Login{}, err
	}
	if CheckIdentityName(name) != nil {
		return Login{}, password.ErrWrong
	}
	id := UserID(name)
	row, err := p.keys.readLocalKey(id, 0)
	if err != nil {
		return Login{}, err
	}
	attempt := password.Attempt{
		Subject:  string(id),
		Hash:     row.Credential.Password.Value,
		Password: secret,
		Device:   device,
	}
	if err := p.hasher.Verify(ctx, attempt); err != nil {
		return Login{}, err
	}
	return p.startSession(ctx, id, row)
}

// startSession completes the sign-in of a person who has authenticated against the given copy of their row.
func (p *Passwords) startSession(ctx context.Context, id KeyID, verified keyRow) (Login, error) {
	row, stamp, err := p.keys.readKeyForChange(ctx, id)
	if err != nil {
		return Login{}, err
	}
	row = row.Join(verified)
	hash := verified.Credential.Password.Value
	switch {
	case !row.Credential.admits(passwordRule(hash)):
		return Login{}, refusal("the password of %s has just been changed or reset", id)
	case row.Disabled.Value:
		return Login{}, refusal("%s is disabled", id)
	case row.usesProvider():
		return Login{}, errUsesProvider(id)
	}

	now, last := p.env.Wall(), time.UnixMilli(row.Claimed.Value.At).UTC()
	isDue := now.Sub(last).Abs() >= claimedRefreshInterval
	if isDue {
		row.Claimed = row.Claimed.Set(stamp, signInRecord{At: now.UnixMilli()})
	}
	// The write also brings this node the current secret, without which it would refuse the new session.
	if isDue || row.State.Stamp != verified.State.Stamp {
		if err := p.keys.writeRow(ctx, id, row); err != nil {
			p.env.Warn("failed to record a sign-in", "user", id, "err", err) // a full disk must not lock people out
		}
	}
	k, _ := p.keys.currentKey(id, row)
	return Login{User: k, Rule: passwordRule(hash), Device: p.hasher.NewDeviceToken(hash)}, nil
}

// errUsesProvider refuses the built-in sign-in of a user who has since been given single sign-on. A password would
// bypass the provider's second factor, and keep the provider's groups after the person has lost them there.
func errUsesProvider(id KeyID) error {
	return refusal("%s has single sign-on, so passwords and passkeys are not accepted", id)
}

// Confirm verifies the password of a person who is signed in, before a change to their credential.
//
// Errors: ErrDenied; those of password.Hasher.Verify.
func (p *Passwords) Confirm(ctx context.Context, c *Caller, secret string) error {
	if !c.HasPassword() {
		return refusal("%s has signed in through an OpenID provider", c.ID())
	}
	// The subject differs from that of sign-ins, so that only the holder of a session can exhaust its limit.
	return p.hasher.Verify(ctx, password.Attempt{
		Subject:  "session of " + string(c.ID()),
		Hash:     c.rows[0].Credential.Password.Value,
		Password: secret,
	})
}

// Change replaces the password of a person who has passed Confirm. That ends all their built-in sessions, so it
// returns a new Login.
//
// Errors: ErrDenied; those of password.Hasher.Hash; *quorum.Error.
func (p *Passwords) Change(ctx context.Context, c *Caller, secret string) (Login, error) {
	hash, err := p.hashNewPassword(ctx, secret, PasswordLengthMin, c.ID().Name())
	if err != nil {
		return Login{}, err
	}
	row, err := p.changeCredential(ctx, c, func(cred *credential, stamp hlc.Stamp) error {
		cred.Password = cred.Password.Set(stamp, hash)
		return nil
	})
	if err != nil {
		return Login{}, err
	}
	return p.startSession(ctx, c.ID(), row)
}

// hashNewPassword hashes a password, unless it has fewer than lengthMin characters or is easy to guess, for
// example from one of the names.
func (p *Passwords) hashNewPassword(ctx context.Context, secret string, lengthMin int,
	names ...string) (password.Hash, error) {
	if utf8.RuneCountInString(secret) < lengthMin {
		return "", fmt.Errorf("%w: it must have at least %d characters", password.ErrInvalid, lengthMin)
	}
	if err := weakpassword.Check(secret, names...); err != nil {
		return "", fmt.Errorf("%w: %w", password.ErrInvalid, err)
	}
	return p.hasher.Hash(ctx, secret)
}

// changeCredential applies change to the caller's credential, and returns the row that it has written.
func (p *Passwords) changeCredential(ctx context.Context, c *Caller,
	change func(*credential, hlc.Stamp) error) (keyRow, error) {
	row, stamp, err := p.keys.readKeyForChange(ctx, c.ID())
	if err != nil {
		return keyRow{}, err
	}

	// The session was checked against this node's copy, which may not have a reset yet. It must not write into the
	// generation of that reset.
	if !c.HasPassword() || !row.Credential.admits(c.Session.Rule) {
		return keyRow{}, refusal("this session did not begin under the current password of %s: sign in again", c.ID())
	}
	previous := row
	if err := change(&row.Credential, stamp); err != nil {
		return keyRow{}, err
	}
	if err := p.keys.reserveStamp(ctx, c.ID(), previous, stamp); err != nil {
		return keyRow{}, err
	}
	return row, p.keys.writeRow(ctx, c.ID(), row)
}
