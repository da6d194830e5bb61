package access

import (
	"context"
	"time"

	"granary/core/api/internal/signer"
	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/s3err"
	"granary/core/lib/limit"
	"granary/core/s3/auth"
	"granary/core/s3/cors"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// Authorizer provides the lookups that authorize a request. *bucket.Store and *bucket.OfflineRead implement it.
type Authorizer interface {
	// Resolve looks up a bucket by its name or an alias.
	Resolve(ctx context.Context, name string) (bucket.Bucket, error)
	// ResolveLocal looks up a bucket in this node's local state only. It is used for anonymous requests.
	ResolveLocal(ctx context.Context, name string) (bucket.Bucket, error)
	// CORS returns a bucket's CORS rules for a request that has not been authenticated.
	CORS(ctx context.Context, name string) (cors.Rules, error)
	// RunRevocable calls f with a context that is cancelled if the request's access is revoked.
	RunRevocable(ctx context.Context, u bucket.RequestAuthorization, f func(context.Context) error) error
}

// Config holds the dependencies of a Gate. Rates and OnClientTime may be nil.
type Config struct {
	Buckets  Authorizer
	Keys     signer.CallerStore
	Objects  backend.Objects
	Verifier *auth.Verifier
	Rates    *limit.ClientRateLimiter
	// OnClientTime receives the signing time of each authentic request that was not presigned.
	OnClientTime func(time.Time)

	Routes    []Route
	Intercept Interceptor
}

// Gate stands between the requests of an endpoint and their handlers. It is safe for concurrent use.
type Gate struct {
	config Config
	routes routeIndex
}

// NewGate returns a Gate. It panics if an implemented operation has no route.
func NewGate(c Config) *Gate { return &Gate{config: c, routes: newRouteIndex(c.Routes)} }

// bucketsFor returns the source of the buckets that authorize a request.
func (g *Gate) bucketsFor(r *request.Request) Authorizer {
	if r.Offline != nil {
		return r.Offline
	}
	return g.config.Buckets
}

// keysFor returns the source of the access keys that authenticate a request.
func (g *Gate) keysFor(r *request.Request) signer.KeyStore {
	if r.Offline != nil {
		return r.Offline
	}
	return g.config.Keys
}

// CORS returns the CORS rules of a request's bucket, which apply before authentication.
func (g *Gate) CORS(r *request.Request) (cors.Rules, error) {
	return g.bucketsFor(r).CORS(r.Context, r.BucketName)
}

// Authenticate verifies the signature of a routed request, and returns the caller that signed it, or nil if the
// request is anonymous.
func (g *Gate) Authenticate(r *request.Request) (*identity.Caller, error) {
	v, err := g.verifySignature(r)
	if err != nil {
		return nil, s3err.HideLookupFailure(err)
	}
	r.Signature = v
	if r.IsAnonymous() {
		return nil, nil
	}

	// A presigned URL may be days old, so its time says nothing about the client's clock.
	if g.config.OnClientTime != nil && v.PresignedSignature == "" {
		g.config.OnClientTime(v.At)
	}
	return g.keysFor(r).ResolveCaller(r.Context, r.Signer, string(v.Secret))
}

// verifierFor returns the verifier for an operation. Clients learn the region from GetBucketLocation and ListBuckets,
// so they cannot be expected to sign those for the right one.
func (g *Gate) verifierFor(op *operation.Operation) *auth.Verifier {
	v := g.config.Verifier
	if op == operation.GetBucketLocation || op == operation.ListBuckets {
		return &auth.Verifier{AnyRegion: true, Service: v.Service, V2: v.V2}
	}
	return v
}

// verifySignature verifies the signature of the request or, for PostObject, of the form in its body.
func (g *Gate) verifySignature(r *request.Request) (auth.Verified, error) {
	lookup := signer.SecretLookup(r.Context, g.keysFor(r), &r.Signer)
	if r.Op != operation.PostObject {
		parts := r.SignedParts()
		return g.verifierFor(r.Op).Verify(&parts, r.Env.Wall(), lookup)
	}

	if err := r.ReadForm(); err != nil {
		return auth.Verified{}, err
	}
	v, err := g.config.Verifier.VerifyPost(r.Form.Fields, r.BucketName, string(r.Key), r.Env.Wall(), lookup)
	r.Form.Policy = v.Policy
	return v.Verified, err
}
