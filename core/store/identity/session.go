package identity

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/lib/codec"
	"granary/core/s3/policy"
	"granary/core/store/table"
)

// Limits on temporary credentials, in bytes.
const (
	// SessionPolicyMax applies to a session policy without its white space.
	SessionPolicyMax = 4 << 10
	// SessionTokenMax keeps a token below the 8 KiB that nginx accepts in a header.
	SessionTokenMax = 6 << 10
	sessionNameMax  = 64
)

// Errors related to temporary credentials.
var (
	ErrInvalidSession        = errors.New("the session token is not valid")
	ErrSessionExpired        = errors.New("the session token has expired")
	ErrSessionPolicyTooLarge = errors.New("the session policy is too large")
)

// SessionUse is the endpoint at which a session is valid.
type SessionUse uint8

// The uses of a session. UseS3 includes K2V and STS.
const (
	UseS3      SessionUse = 1
	UseConsole SessionUse = 2
)

// Known implements codec.Enum.
func (u SessionUse) Known() bool { return u <= UseConsole }

// Session is the content of a session token. A session is not stored: its secret is derived from the token and
// the secret of a row, so a signature with that secret proves the token at any node. A session only narrows the
// rights that the row has at the time of each request.
type Session struct {
	Key     KeyID // the access key, user or role; set by IssueSession
	Use     SessionUse
	Expires time.Time // truncated to seconds
	Name    string    // chosen by the client, for the audit log; see IsSessionName
	Rule    RuleID    // the trust rule or password that admitted a user or role; empty for an access key
	Policy  string    // the session policy, or empty

	id KeyID // the temporary access key ID
	// signedOut is Key.SignedOut of the key's user when the session began. It is no reading of the issuer's clock,
	// so clock skew cannot make a session outlast a sign-out. The holder of the key could forge it, but may start a
	// new session anyway.
	signedOut int64
	source    *sessionSource // set if an access key assumed the role
	signIn    *sessionSignIn // set for a console session and its S3 credentials
}

// ID returns the temporary access key ID of a session that was parsed from a token.
func (s *Session) ID() KeyID { return s.id }

// sessionToken is the encoding of a Session.
type sessionToken struct {
	Version uint8      `cbor:"1,keyasint"`
	Key     KeyID      `cbor:"2,keyasint"`
	Use     SessionUse `cbor:"3,keyasint"`
	Expires int64      `cbor:"4,keyasint"` // Unix seconds
	Name    string     `cbor:"5,keyasint,omitempty"`
	Rule    RuleID     `cbor:"6,keyasint,omitempty"`
	Policy  string     `cbor:"7,keyasint,omitempty"`
	Nonce   []byte     `cbor:"8,keyasint"`

	SignedOut int64          `cbor:"9,keyasint,omitempty"`
	Source    *sessionSource `cbor:"10,keyasint,omitempty"`
	SignIn    *sessionSignIn `cbor:"11,keyasint,omitempty"`
}

const sessionVersion = 1

// Credentials are the temporary credentials of a session.
type Credentials struct {
	ID            KeyID
	Secret, Token string
	Expires       time.Time
}

// String returns the ID, so that logging Credentials does not reveal them.
func (c Credentials) String() string { return string(c.ID) }

// Bearer returns the bearer token of a console session.
func (c Credentials) Bearer() string { return c.Token + "." + c.Secret }

// IsConsoleBearer reports whether a bearer token has the form of Credentials.Bearer. Admin tokens do not.
func IsConsoleBearer(bearer string) bool { return strings.Contains(bearer, ".") }

// IsSessionName reports whether name is empty or a valid RoleSessionName.
func IsSessionName(name string) bool {
	return len(name) <= sessionNameMax && !strings.ContainsFunc(name, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') &&
			!strings.ContainsRune("_+=,.@-", r)
	})
}

// sessionID returns the temporary access key ID that belongs to a token.
func sessionID(token string) KeyID {
	sum := sha256.Sum256([]byte(token))
	return KeyID("GT" + hex.EncodeToString(sum[:12]))
}

// sessionSecret derives the secret of a session from the secret of its row.
func sessionSecret(rowSecret, token string) string {
	h := hmac.New(sha256.New, []byte(rowSecret))
	h.Write([]byte("granary session 1\n" + token))
	return base64.RawURLEncoding.EncodeToString(h.Sum(nil))
}

// suits reports whether a row of the given kind can have the session. The holder of an access key can make
// tokens without the cluster, so this is checked at every use.
func (s *Session) suits(kind Kind) bool {
	switch {
	case !IsSessionName(s.Name) || len(s.Policy) > SessionPolicyMax:
		return false
	case s.source != nil && kind != KindRole:
		return false
	case s.signIn != nil && kind != KindUser:
		return false
	case kind == KindAccessKey:
		return s.Use == UseS3 && s.Rule == ""
	case kind == KindRole:
		return s.Use == UseS3 && s.Rule != ""
	}
	return kind == KindUser && s.Rule != ""
}

// IssueSession returns temporary credentials for an access key, a user or a role. It writes nothing and sends
// no message. For the access key of a user, k must come from Caller.SigningKey.
//
// Errors: policy.ErrMalformed, ErrSessionPolicyTooLarge, ErrInvalidSession.
func (s *Store) IssueSession(k Key, session Session) (Credentials, error) {
	var err error
	if session.Policy, err = compactSessionPolicy(session.Policy); err != nil {
		return Credentials{}, err
	}
	if !session.suits(k.Kind()) || k.Secret == "" {
		return Credentials{}, fmt.Errorf("%w: %s cannot have such a session", ErrInvalidSession, k.Describe())
	}

	encoded, err := codec.Marshal(sessionToken{
		Version:   sessionVersion,
		Key:       k.ID,
		Use:       session.Use,
		Expires:   session.Expires.Unix(),
		Name:      session.Name,
		Rule:      session.Rule,
		Policy:    session.Policy,
		Nonce:     s.env.Secret(8),
		SignedOut: k.SignedOut,
		Source:    session.source,
		SignIn:    session.signIn,
	})
	if err != nil {
		return Credentials{}, fmt.Errorf("%w: %w", ErrInvalidSession, err)
	}

	token := base64.RawURLEncoding.EncodeToString(encoded)
	if len(token) > SessionTokenMax {
		return Credentials{}, ErrSessionPolicyTooLarge
	}
	return Credentials{
		ID:      sessionID(token),
		Secret:  sessionSecret(k.Secret, token),
		Token:   token,
		Expires: time.Unix(session.Expires.Unix(), 0).UTC(),
	}, nil
}

// compactSessionPolicy validates a session policy, and removes its white space.
func compactSessionPolicy(document string) (string, error) {
	if document == "" {
		return "", nil
	}
	var compact bytes.Buffer
	if json.Compact(&compact, []byte(document)) == nil {
		document = compact.String()
		if len(document) > SessionPolicyMax {
			return "", fmt.Errorf("%w: %d bytes without white space; at most %d", ErrSessionPolicyTooLarge,
				len(document), SessionPolicyMax)
		}
	}
	p, err := policy.ParseIdentity(document)
	if err != nil {
		return "", err
	}
	return document, p.CheckConditionKeys(nil)
}

// parseSession decodes a token that has not been verified yet. It does not parse the session policy.
func parseSession(token string) (*Session, error) {
	if len(token) > SessionTokenMax {
		return nil, ErrInvalidSession
	}
	var t sessionToken
	encoded, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil {
		return nil, ErrInvalidSession
	}
	if err := codec.Unmarshal(encoded, &t); err != nil {
		return nil, ErrInvalidSession
	}
	if t.Version != sessionVersion || t.Key == "" || len(t.Key) > KeyIDMax {
		return nil, ErrInvalidSession
	}
	return &Session{
		Key:       t.Key,
		Use:       t.Use,
		Expires:   time.Unix(t.Expires, 0).UTC(),
		Name:      t.Name,
		Rule:      t.Rule,
		Policy:    t.Policy,
		id:        sessionID(token),
		signedOut: t.SignedOut,
		source:    t.Source,
		signIn:    t.SignIn,
	}, nil
}

// Signer is the row that a request names as its signer, before the signature is verified.
type Signer struct {
	Key     Key
	Session *Session // nil for permanent credentials
	// Secrets holds the secrets with which the request may be signed, newest first.
	Secrets []string

	row        keyRow
	offline    bool     // found by FindSignerOffline
	rowSecrets []string // the secret of the row from which each of Secrets is derived
}

// FindSigner looks up the credentials of an S3, K2V or STS request. token is empty for permanent credentials.
//
// Errors: ErrNoSuchKey, ErrKeyExpired, ErrInvalidSession, ErrSessionExpired; *quorum.Error.
// Cost: no round trip if the row is in this node's copy and the node holds its lease.
func (s *Store) FindSigner(ctx context.Context, id KeyID, token string) (Signer, error) {
	return s.findRequestSigner(ctx, id, token, false)
}

// FindSignerOffline is like FindSigner for an offline read. It uses only this node's copy and needs no lease, and
// the same holds for ResolveCaller with its result. The caller must bound the staleness of that copy.
//
// Errors: also table.ErrOffline, for an unknown key, a session or a share link.
func (s *Store) FindSignerOffline(ctx context.Context, id KeyID, token string) (Signer, error) {
	return s.findRequestSigner(ctx, id, token, true)
}

func (s *Store) findRequestSigner(ctx context.Context, id KeyID, token string, offline bool) (Signer, error) {
	if token == "" {
		if id.Kind() != KindAccessKey { // users and roles sign only with sessions
			return Signer{}, errMissing(id)
		}
		return s.findSigner(ctx, id, nil, "", offline)
	}
	session, err := parseSession(token)
	if err != nil {
		return Signer{}, ErrInvalidSession
	}
	if session.id != id || session.Use != UseS3 {
		return Signer{}, ErrInvalidSession
	}
	return s.findSigner(ctx, session.Key, session, token, offline)
}

func (s *Store) findSigner(ctx context.Context, id KeyID, session *Session, token string,
	offline bool) (Signer, error) {
	now := s.env.Wall()
	if session != nil && !now.Before(session.Expires) {
		return Signer{}, ErrSessionExpired
	}
	if session != nil && !offline {
		if err := s.checkSignedOut(ctx); err != nil {
			return Signer{}, err
		}
	}

	row, err := s.keys.lookUpKeyRow(ctx, id, offline)
	if err != nil {
		return Signer{}, err
	}

	k, _ := row.toKey(id)
	switch {
	case hasExpired(k.Expires, now):
		return Signer{}, fmt.Errorf("access key %.40q: %w", id, ErrKeyExpired)
	case session != nil && !session.suits(k.Kind()):
		return Signer{}, ErrInvalidSession
	case offline && (session != nil || k.Share != nil):
		return Signer{}, fmt.Errorf("offline reads accept neither temporary credentials nor share links: %w",
			table.ErrOffline)
	}

	signer := Signer{Key: k, Session: session, row: row, offline: offline, rowSecrets: k.validSecrets(now)}
	signer.Secrets = signer.rowSecrets
	if session != nil {
		signer.Secrets = make([]string, len(signer.rowSecrets))
		for i, secret := range signer.rowSecrets {
			signer.Secrets[i] = sessionSecret(secret, token)
		}
	}
	return signer, nil
}
