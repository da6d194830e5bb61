package identity

import (
	"context"
	"crypto/hmac"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
)

// The lifetimes of console sessions. See DESIGN.md.
const (
	// SessionLifetime is how long after the sign-in a session has the scope of its user's groups. It is also the whole
	// lifetime of a session from single sign-on, and of any that began below feature level 3.
	SessionLifetime = 12 * time.Hour
	// SessionIdleMax is how long a session from a password or passkey lasts after its last recorded use.
	SessionIdleMax = 30 * 24 * time.Hour
	// SessionAgeMax is how long such a session lasts at most.
	SessionAgeMax = 90 * 24 * time.Hour
)

const (
	// useRecordInterval is the age at which the record of a session's last use is renewed.
	useRecordInterval = time.Hour
	// useRetryInterval is the minimum time between two attempts of a node to record the use of one session.
	useRetryInterval = time.Minute
	// useRecordTimeout limits the time for which such an attempt delays a request.
	useRecordTimeout = 2 * time.Second
)

// sessionSignIn names the sign-in from which a console session and its S3 credentials descend. Only nodes know the
// secret of a user, so a client can neither change nor remove it.
type sessionSignIn struct {
	ID signInID `cbor:"1,keyasint"`
	At int64    `cbor:"2,keyasint"` // Unix seconds
	// SecretStamp is the timestamp of the user's secret. A backup restores the secret under a new timestamp, which ends
	// the session. That is necessary because the backup lacks the later sign-outs.
	SecretStamp hlc.Stamp `cbor:"3,keyasint"`
	// Passkey is the passkeyID of the passkey that the person signed in with, or empty.
	Passkey crdt.StringKey `cbor:"4,keyasint,omitempty"`
}

// check returns ErrDenied if the row of the user shows that the session was ended.
func (in *sessionSignIn) check(user keyRow) error {
	if user.Sessions.hasEnded(in.ID) || user.State.Stamp != in.SecretStamp {
		return refusal("this session was signed out")
	}
	if passkey, _ := user.Credential.Passkeys.Get(in.Passkey); passkey.Deleted {
		return refusal("the passkey with which this session began was removed")
	}
	return nil
}

// Began returns the time of the sign-in of a console session.
func (s *Session) Began() time.Time {
	if s.signIn == nil {
		return s.Expires.Add(-SessionLifetime)
	}
	return time.Unix(s.signIn.At, 0).UTC()
}

// HasScopeExpired reports whether the caller's console session is too old to have the scope of the user's groups.
func (c *Caller) HasScopeExpired() bool { return c.scopeExpired }

// ConsoleSessions opens, verifies and ends the sessions of people who have signed in by any method. DESIGN.md
// describes their lifetimes. It is safe for concurrent use.
type ConsoleSessions struct {
	*dependencies
	store *Store // issues and verifies the tokens
	// useRecords limits the attempts to record the use of each session. Its unit is a second.
	useRecords *limit.Limiter
}

// Open returns a console session for a person who has just signed in through this node. name becomes Session.Name.
// It writes nothing and sends no message.
//
// Errors: those of IssueSession and of the kv store.
func (cs *ConsoleSessions) Open(login Login, name string) (Credentials, error) {
	now := cs.env.Wall()
	session := Session{Use: UseConsole, Expires: now.Add(SessionLifetime), Rule: login.Rule, Name: name}

	row, err := cs.keys.readLocalKey(login.User.ID, 0)
	if err != nil {
		return Credentials{}, err
	}
	session.signIn = &sessionSignIn{
		ID:          row.Sessions.newID(now, cs.env.Secret(4)),
		At:          now.Unix(),
		SecretStamp: row.State.Stamp,
		Passkey:     login.passkey,
	}
	if login.Rule.isPasswordRule() {
		session.Expires = now.Add(SessionAgeMax)
	}
	return cs.store.IssueSession(login.User, session)
}

// DeriveS3Session returns temporary S3 credentials for a caller from Authenticate. They end when the console session
// is signed out. expires must not be later than its expiry.
//
// Errors: those of IssueSession.
func (cs *ConsoleSessions) DeriveS3Session(c *Caller, expires time.Time) (Credentials, error) {
	session := Session{Use: UseS3, Expires: expires, Name: "console", Rule: c.Session.Rule}
	session.signIn = c.Session.signIn
	return cs.store.IssueSession(c.Principal, session)
}

// Authenticate verifies the bearer token of a console session, and resolves its user. That counts as a use of the
// session.
//
// Errors: ErrInvalidSession, also if the user was deleted or signed out everywhere; ErrSessionExpired; ErrDenied;
// *quorum.Error.
// Cost: that of FindSigner, and one write to all nodes per session and hour.
func (cs *ConsoleSessions) Authenticate(ctx context.Context, bearer string) (*Caller, error) {
	token, secret, _ := strings.Cut(bearer, ".")
	session, err := parseSession(token)
	if err != nil {
		return nil, ErrInvalidSession
	}
	if session.Use != UseConsole {
		return nil, ErrInvalidSession
	}
	signer, err := cs.store.findSigner(ctx, session.Key, session, token, false)
	if err != nil && !errors.Is(err, ErrNoSuchKey) && !errors.Is(err, ErrKeyExpired) {
		return nil, err
	}
	if !slices.ContainsFunc(signer.Secrets, func(v string) bool { return hmac.Equal([]byte(v), []byte(secret)) }) {
		return nil, ErrInvalidSession
	}
	c, err := cs.store.ResolveCaller(ctx, signer, secret)
	if err != nil {
		return c, err
	}
	if session.signIn == nil || !c.HasPassword() { // such a session lasts only SessionLifetime
		return c, nil
	}

	now := cs.env.Wall()
	entry, _ := signer.row.Sessions.Entries.Get(session.signIn.ID)
	idle := now.Sub(time.Unix(max(session.signIn.At, entry.LastUsed), 0).UTC())
	if idle >= SessionIdleMax {
		return nil, ErrSessionExpired
	}
	c.scopeExpired = now.Sub(session.Began()) >= SessionLifetime
	if idle >= useRecordInterval || cs.env.Buggify("session use recorded early", 1) {
		cs.recordUse(ctx, c, now)
	}
	return c, nil
}

// recordUse extends the life of a session. A failure is only logged, so that a full disk locks nobody out.
func (cs *ConsoleSessions) recordUse(ctx context.Context, c *Caller, now time.Time) {
	// A page sends many requests at once, and each would repeat the write.
	if _, ok := cs.useRecords.Reserve(string(c.Session.ID()), int(useRetryInterval/time.Second), 0); !ok {
		return
	}

	ctx, cancel := cs.env.WithTimeout(ctx, useRecordTimeout)
	defer cancel()
	err := cs.writeSessionEntry(ctx, c, sessionEntry{LastUsed: now.Unix()})
	cs.env.Sometimes("the use of a session was recorded", err == nil)
	if err != nil {
		cs.env.Warn("failed to record the use of a session", "user", c.ID(), "err", err)
	}
}

// End signs out the session of a caller from Authenticate. Every node refuses it and its S3 credentials within
// table.LeaseDuration. For a session that began below feature level 3, all sessions of the user end, because they
// cannot be told apart.
//
// Errors: those of RotateKey.
func (cs *ConsoleSessions) End(ctx context.Context, c *Caller) error {
	if c.Session.signIn == nil {
		_, err := cs.store.RotateKey(ctx, c.ID(), 0)
		return err
	}
	if err := cs.writeSessionEntry(ctx, c, sessionEntry{Ended: true}); err != nil {
		return fmt.Errorf("end a session of %s: %w", c.ID(), err)
	}
	return nil
}

// writeSessionEntry merges an entry for the caller's session into the row of its user. It needs no quorum read,
// because it sets no timestamp, and so cannot override any other change.
func (cs *ConsoleSessions) writeSessionEntry(ctx context.Context, c *Caller, e sessionEntry) error {
	row := c.rows[0].keyRow
	row.Sessions = row.Sessions.record(c.Session.signIn.ID, e, cs.clock.Confirmed().Add(-SessionAgeMax))
	return cs.keys.writeRow(ctx, c.ID(), row)
}
