package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"granary/core/api/intake"
	"granary/core/api/internal/signer"
	"granary/core/api/s3/internal/s3err"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// operatorSecret signs an operator's requests. It need not be secret, because only an OperatorHandler accepts
// it, and only for a request that the handler has signed itself.
const operatorSecret = "authenticated by the admin API"

// OperatorHandler serves the S3 requests of operators whom the admin API has authenticated. An operator acts as
// an access key that has every permission on every bucket, but is not stored. Such requests pass through the
// same code as all others, so object lock, quotas and the Deny statements of policies apply to them, and they
// appear in the audit log.
type OperatorHandler struct{ handler *Handler }

// NewOperatorHandler returns an OperatorHandler. It accepts only path-style requests.
func NewOperatorHandler(c Config) *OperatorHandler {
	c.Buckets, c.Keys = operatorBuckets{c.Buckets}, operatorKeys{}
	c.Domain = nil
	c.Offline = nil
	c.Rates = nil
	c.BucketsMax = 0
	c.OnClientTime = nil // the handler signs with the node's own clock
	return &OperatorHandler{New(c)}
}

// ServeOperator serves an unsigned S3 request on behalf of an operator.
func (o *OperatorHandler) ServeOperator(w http.ResponseWriter, r *http.Request, as signer.Operator) {
	r = r.Clone(context.WithValue(r.Context(), operatorContextKey{}, as))
	r.Header.Del("Authorization")
	path, query := intake.RawPathAndQuery(r)
	s := auth.Signer{Key: auth.KeyID(as.ID), Secret: operatorSecret, Region: o.handler.config.Region, Service: "s3"}
	payload := cmp.Or(r.Header.Get("X-Amz-Content-Sha256"), auth.PayloadHash(auth.Unsigned, [32]byte{}))
	parts := auth.NewRequest(r, path, query)
	_, err := s.Sign(&parts, o.handler.config.Env.Wall(), payload)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	o.handler.ServeHTTP(w, r)
}

type operatorContextKey struct{}

func operatorOf(ctx context.Context) signer.Operator {
	as, _ := ctx.Value(operatorContextKey{}).(signer.Operator)
	return as
}

// operatorKeys presents the operator in a request's context as the only access key.
type operatorKeys struct{}

// operatorBuckets gives that access key all permissions.
type operatorBuckets struct{ Buckets }

// withOperatorGrant returns a copy of b on which the operator has all permissions.
func withOperatorGrant(b bucket.Bucket, as signer.Operator) bucket.Bucket {
	b.Grants = slices.Concat([]bucket.Grant{{Key: as.ID, Read: true, Write: true, Owner: true}}, b.Grants)
	b.BypassTrash = true
	return b
}

// FindSigner returns the operator's key. It does not find stored keys.
func (operatorKeys) FindSigner(ctx context.Context, id identity.KeyID, _ string) (identity.Signer, error) {
	if as := operatorOf(ctx); id == "" || id != as.ID || as.Revoked() {
		return identity.Signer{}, fmt.Errorf("access key %.40q: %w", id, identity.ErrNoSuchKey)
	}
	return identity.Signer{
		Key:     identity.Key{ID: id, CreateBuckets: true, EnableObjectLock: true, SetDates: true},
		Secrets: []string{operatorSecret},
	}, nil
}

// ResolveCaller returns the operator as a caller.
func (operatorKeys) ResolveCaller(_ context.Context, s identity.Signer, _ string) (*identity.Caller, error) {
	return identity.NewCaller(s.Key), nil
}

// RefreshCaller fails if the operator's token was revoked.
func (operatorKeys) RefreshCaller(ctx context.Context, who *identity.Caller) (*identity.Caller, error) {
	if operatorOf(ctx).Revoked() {
		return nil, bucket.ErrRevoked
	}
	return who, nil
}

// IssueSession refuses, because an operator has no row from which a session could be derived.
func (operatorKeys) IssueSession(identity.Key, identity.Session) (identity.Credentials, error) {
	return identity.Credentials{}, s3err.New("AccessDenied",
		"Operators have no temporary credentials: use an access key.")
}

// Resolve looks up a bucket, and adds the operator's grant.
func (o operatorBuckets) Resolve(ctx context.Context, name string) (bucket.Bucket, error) {
	b, err := o.Buckets.Resolve(ctx, name)
	return withOperatorGrant(b, operatorOf(ctx)), err
}

// BucketsVisibleTo refuses to list buckets, which the admin API does.
func (operatorBuckets) BucketsVisibleTo(context.Context, *identity.Caller, bucket.Page) ([]bucket.Bucket, error) {
	return nil, s3err.New("NotImplemented", "Operators list buckets with the admin API: see granary bucket list.")
}

// Create creates a bucket that belongs to a stored access key.
func (o operatorBuckets) Create(ctx context.Context, name string, _ identity.KeyID) (bucket.Bucket, error) {
	return o.createForStoredKey(ctx, name, o.Buckets.Create)
}

// CreateWithObjectLock is like Create, but the bucket has object lock.
func (o operatorBuckets) CreateWithObjectLock(ctx context.Context, name string, _ identity.KeyID) (bucket.Bucket,
	error) {
	return o.createForStoredKey(ctx, name, o.Buckets.CreateWithObjectLock)
}

// createForStoredKey calls create with the owner that the operator has chosen. To an operator, every existing bucket
// counts as already owned.
func (o operatorBuckets) createForStoredKey(ctx context.Context, name string,
	create func(context.Context, string, identity.KeyID) (bucket.Bucket, error)) (bucket.Bucket, error) {
	if b, err := o.Resolve(ctx, name); err == nil {
		return b, fmt.Errorf("bucket %q: %w", name, bucket.ErrBucketOwned)
	} else if !errors.Is(err, bucket.ErrNoSuchBucket) {
		return bucket.Bucket{}, err
	}
	owner, err := operatorOf(ctx).ChooseOwner(ctx, name)
	if err != nil {
		return bucket.Bucket{}, s3err.Wrap("InvalidRequest", s3err.Sentence(err.Error()), err)
	}
	return create(ctx, name, owner)
}

// RunRevocable cancels f if the operator's token is revoked, or a policy begins to deny the request.
func (o operatorBuckets) RunRevocable(ctx context.Context, u bucket.RequestAuthorization,
	f func(context.Context) error) error {
	as := operatorOf(ctx)
	who := u.Caller
	allowed := u.Allowed
	u.Caller = nil // it has no row to check
	u.Allowed = func(_ *identity.Caller, b *bucket.Bucket) bool {
		granted := withOperatorGrant(*b, as)
		return !as.Revoked() && allowed(who, &granted)
	}
	return o.Buckets.RunRevocable(ctx, u, f)
}
