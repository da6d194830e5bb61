// Package signer looks up the access key that signed a request, and interrupts requests whose access has been
// revoked.
package signer

import (
	"cmp"
	"context"
	"errors"
	"time"

	"granary/core/api/audit"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/store/identity"
)

// KeyStore looks up the senders of requests. *identity.Store implements it.
type KeyStore interface {
	// FindSigner returns the row behind an access key ID and an optional session token, and the valid secrets.
	FindSigner(ctx context.Context, id identity.KeyID, token string) (identity.Signer, error)
	// ResolveCaller returns the caller of a request whose signature was verified with one of those secrets.
	ResolveCaller(ctx context.Context, s identity.Signer, secret string) (*identity.Caller, error)
}

// CallerStore is a KeyStore that can also resolve callers again. *identity.Store implements it.
type CallerStore interface {
	KeyStore
	// RefreshCaller resolves the caller of a running request again.
	RefreshCaller(ctx context.Context, who *identity.Caller) (*identity.Caller, error)
}

// SecretLookup returns an auth.SecretLookup for signature verification that is backed by keys. It stores the signer
// that it finds in found.
func SecretLookup(ctx context.Context, keys KeyStore, found *identity.Signer) auth.SecretLookup {
	return func(id auth.KeyID, token string) ([]auth.Secret, error) {
		s, err := keys.FindSigner(ctx, identity.KeyID(id), token)
		switch {
		case errors.Is(err, identity.ErrNoSuchKey):
			return nil, auth.ErrUnknownKey
		case errors.Is(err, identity.ErrKeyExpired):
			return nil, auth.ErrKeyExpired
		case errors.Is(err, identity.ErrInvalidSession):
			return nil, auth.ErrSessionToken
		case errors.Is(err, identity.ErrSessionExpired):
			return nil, auth.ErrSessionExpired
		case err != nil:
			return nil, err
		}

		*found = s
		secrets := make([]auth.Secret, len(s.Secrets))
		for i, secret := range s.Secrets {
			secrets[i] = auth.Secret(secret)
		}
		return secrets, nil
	}
}

// RateCredential returns the name under which a request counts against rate limits: the signature of a presigned
// request, or else the principal, so that more keys or sessions do not raise a principal's limit.
func RateCredential(v *auth.Verified, who *identity.Caller) string {
	return cmp.Or(v.PresignedSignature, string(who.ID()))
}

// callerAgeMax is how long a request may wait for its rate limit before its caller must be resolved again. The wait
// would otherwise add to the time that a revocation takes.
const callerAgeMax = 100 * time.Millisecond

// AdmitCaller counts a request against the rate limit of its RateCredential. It returns a context that identifies the
// client, even with an error, and the caller as it is after any delay. rates is nil if there are no limits, and who is
// nil for an anonymous request.
//
// Errors: those of limit.ClientRateLimiter.AdmitByCredential and of keys.RefreshCaller.
func AdmitCaller(ctx context.Context, env rt.Env, rates *limit.ClientRateLimiter, keys CallerStore, v *auth.Verified,
	who *identity.Caller) (context.Context, *identity.Caller, error) {
	mayAge := rates != nil && who != nil
	var began time.Duration
	if mayAge {
		began = env.Now()
	}
	ctx, err := rates.AdmitByCredential(ctx, RateCredential(v, who))
	if err == nil && mayAge && env.Now()-began >= callerAgeMax {
		who, err = keys.RefreshCaller(ctx, who)
	}
	return ctx, who, err
}

// Describe adds to an audit entry the row that a request named as its signer, and its principal and session.
func Describe(e *audit.Entry, s *identity.Signer) {
	e.Key, e.Principal = cmp.Or(string(s.Key.ID), e.Key), string(s.Key.Parent)
	if s.Session != nil {
		e.Session, e.SessionName = string(s.Session.ID()), s.Session.Name
		if source := s.Session.SourceKey(); source != "" {
			e.Key, e.Principal = string(source), string(s.Key.ID)
		}
	}
}
