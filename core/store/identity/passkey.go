package identity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/passkey"
)

// Limits on the passkeys of one user. Concurrent registrations can exceed the counts, by at most
// passkey.RedemptionsMax for each node.
const (
	PasskeysMax = 10
	// passkeyEntriesMax includes the tombstones of removed passkeys, which stay until the account is reset.
	passkeyEntriesMax = 200
	passkeyNameMax    = 64 // in characters
)

// ErrNoSuchPasskey means that a passkey was removed or never existed. It does not reveal whether the user exists.
var ErrNoSuchPasskey = errors.New("this passkey is unknown or has been removed")

// signInPurpose is the purpose of the challenges that anybody can obtain.
const signInPurpose = "sign-in"

// registrationPurpose binds a challenge to the session that has confirmed the password.
func registrationPurpose(c *Caller) string { return "registration/" + string(c.Session.ID()) }

// passkeyEntry is written once and can then only be deleted, so a removal wins regardless of clocks. Its timestamp
// is the time of creation, which no later write has to exceed.
type passkeyEntry = crdt.Deletable[crdt.LWW[storedPasskey]]

type storedPasskey struct {
	Name       string             `cbor:"1,keyasint"`
	Credential passkey.Credential `cbor:"2,keyasint"`
}

const passkeyIDLength = 16

// passkeyID shortens a credential ID, which can have a kilobyte, for use in URLs and tombstones.
func passkeyID(credentialID []byte) crdt.StringKey {
	return crdt.StringKey(hashSecret(string(credentialID))[:passkeyIDLength])
}

// Passkey describes one of a user's passkeys.
type Passkey struct {
	ID, Name     string
	Host         string // the host name at which it works
	CredentialID []byte
	Created      time.Time
}

func describePasskey(id crdt.StringKey, e passkeyEntry) Passkey {
	p := e.Value.Value
	return Passkey{
		ID:           string(id),
		Name:         p.Name,
		Host:         p.Credential.Host,
		CredentialID: p.Credential.ID,
		Created:      e.Value.Stamp.Time(),
	}
}

func (c credential) listPasskeys() (all []Passkey) {
	for id, e := range c.Passkeys.All() {
		if !e.Deleted {
			all = append(all, describePasskey(id, e))
		}
	}
	slices.SortStableFunc(all, func(a, b Passkey) int { return a.Created.Compare(b.Created) })
	return all
}

func (c credential) findPasskey(credentialID []byte) (passkey.Credential, error) {
	e, ok := c.Passkeys.Get(passkeyID(credentialID))
	if !ok || e.Deleted {
		return passkey.Credential{}, ErrNoSuchPasskey
	}
	return e.Value.Value.Credential, nil
}

// checkNewPasskey returns an error unless a passkey with the given name can be added.
func (c credential) checkNewPasskey(name string) error {
	switch {
	case strings.TrimSpace(name) == "" || !utf8.ValidString(name) || utf8.RuneCountInString(name) > passkeyNameMax ||
		strings.ContainsFunc(name, unicode.IsControl):
		return invalidError(fmt.Sprintf("a passkey needs a name of 1 to %d printable characters", passkeyNameMax))
	case c.Passkeys.Len() >= passkeyEntriesMax:
		return fmt.Errorf("%w: this account has had %d passkeys; ask for a new invitation to add more", ErrTooMany,
			c.Passkeys.Len())
	case len(c.listPasskeys()) >= PasskeysMax:
		return fmt.Errorf("%w: an account can have %d passkeys; remove one first", ErrTooMany, PasskeysMax)
	}
	return nil
}

// Passkeys registers the passkeys of users, and signs users in with them. A passkey is part of the same credential as
// its user's password, so a reset removes both. It is safe for concurrent use.
type Passkeys struct {
	*dependencies
	passwords  *Passwords
	challenges *passkey.Challenges
}

// List returns the passkeys of a person who is signed in, oldest first.
//
// Errors: *quorum.Error.
func (ps *Passkeys) List(ctx context.Context, c *Caller) ([]Passkey, error) {
	row, err := ps.keys.readQuorumKey(ctx, c.ID())
	return row.Credential.listPasskeys(), err
}

// StartRegistration returns the challenge with which a person who has just passed Passwords.Confirm can add one
// passkey, in the same session. Its user handle must be the user's name. The limits are checked here as well as in
// Add, so that the device does not keep a passkey that the cluster then refuses.
//
// Errors: ErrInvalidKey for the name, ErrTooMany.
func (ps *Passkeys) StartRegistration(c *Caller, name string) ([]byte, error) {
	if err := c.rows[0].Credential.checkNewPasskey(name); err != nil {
		return nil, err
	}
	return ps.challenges.Issue(registrationPurpose(c)), nil
}

// Add completes a registration that was started at any node. A concurrent reset removes the passkey.
//
// Errors: those of StartRegistration and passkey.Challenges.Redeem; passkey.ErrInvalid, ErrDenied; *quorum.Error.
func (ps *Passkeys) Add(ctx context.Context, c *Caller, p passkey.RelyingParty, name string,
	r passkey.Registration) (added Passkey, err error) {
	created, err := p.VerifyRegistration(ctx, r)
	if err != nil {
		return added, err
	}
	if err := ps.challenges.Redeem(ctx, r.Challenge, registrationPurpose(c), string(c.ID())); err != nil {
		return added, err
	}

	id := passkeyID(created.ID)
	_, err = ps.passwords.changeCredential(ctx, c, func(cred *credential, stamp hlc.Stamp) error {
		if _, ok := cred.Passkeys.Get(id); ok {
			return fmt.Errorf("%w: it has been added before", passkey.ErrInvalid)
		}
		if err := cred.checkNewPasskey(name); err != nil {
			return err
		}
		e := passkeyEntry{Value: crdt.LWW[storedPasskey]{Stamp: stamp, Value: storedPasskey{name, created}}}
		cred.Passkeys, added = cred.Passkeys.JoinKey(id, e), describePasskey(id, e)
		return nil
	})
	return added, err
}

// Remove removes one of the caller's passkeys. Once it has succeeded, no node accepts the passkey. The sessions that
// began with it end within table.LeaseDuration, unless they predate feature level 3. It is
// idempotent.
//
// Errors: ErrNoSuchPasskey, ErrDenied; *quorum.Error.
func (ps *Passkeys) Remove(ctx context.Context, c *Caller, id string) error {
	_, err := ps.passwords.changeCredential(ctx, c, func(cred *credential, _ hlc.Stamp) error {
		if _, ok := cred.Passkeys.Get(crdt.StringKey(id)); !ok {
			return ErrNoSuchPasskey
		}
		cred.Passkeys = cred.Passkeys.JoinKey(crdt.StringKey(id), passkeyEntry{Deleted: true})
		return nil
	})
	return err
}

// StartSignIn returns a challenge for SignIn. It stores nothing and sends no message.
func (ps *Passkeys) StartSignIn() []byte { return ps.challenges.Issue(signInPurpose) }

// SignIn completes a sign-in that was started at any node. Of all calls with one challenge, at all nodes, at most
// one succeeds. An assertion without a valid signature is refused from this node's copy.
//
// Errors: ErrNoSuchPasskey, passkey.ErrInvalid, ErrDenied; those of
// passkey.Challenges.Redeem; *quorum.Error.
func (ps *Passkeys) SignIn(ctx context.Context, p passkey.RelyingParty, a passkey.Assertion) (Login, error) {
	row, err := ps.verifyAssertion(ctx, p, a)
	if err != nil {
		return Login{}, err
	}
	if err := ps.challenges.Redeem(ctx, a.Challenge, signInPurpose, string(row.id)); err != nil {
		return Login{}, err
	}
	login, err := ps.passwords.startSession(ctx, row.id, row.keyRow)
	if err != nil {
		return Login{}, err
	}

	// This node's copy may lack a removal. A person who has lost a device removes its passkey and then signs out
	// everywhere, so this read must follow the one in startSession: if the session postdates the sign-out, the removal
	// is visible.
	current, err := ps.keys.readQuorumKey(ctx, row.id)
	if err != nil {
		return Login{}, err
	}
	if _, err := current.Credential.findPasskey(a.CredentialID); err != nil {
		return Login{}, err
	}
	login.passkey = passkeyID(a.CredentialID)
	return login, nil
}

// verifyAssertion returns this node's copy of the user whose passkey has signed an assertion.
func (ps *Passkeys) verifyAssertion(ctx context.Context, p passkey.RelyingParty,
	a passkey.Assertion) (namedRow, error) {
	if CheckIdentityName(string(a.UserHandle)) != nil {
		return namedRow{}, ErrNoSuchPasskey
	}
	if err := ps.tables.AwaitLease(ctx); err != nil {
		return namedRow{}, err
	}
	id := UserID(string(a.UserHandle))
	row, err := ps.keys.readLocalKey(id, 0)
	if err != nil {
		return namedRow{}, err
	}
	stored, err := row.Credential.findPasskey(a.CredentialID)
	if err != nil {
		return namedRow{}, err
	}
	return namedRow{id, row}, p.VerifyAssertion(stored, a)
}
