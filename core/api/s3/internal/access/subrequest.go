package access

import (
	"errors"

	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/lib/limit"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// ServeSubrequest authorizes a request that the handler of a's request makes on behalf of its client, and calls run,
// which is usually CallHandler. The subrequest is rate-limited, authorized and rechecked as if the client had sent
// it. If its authorization ends meanwhile, a's response is also interrupted, because the client may have stopped
// reading.
func (a *Authorization) ServeSubrequest(w *response.Writer, r *request.Request, run Handler) error {
	if err := a.gate.awaitRateLimits(r); err != nil {
		return err
	}

	// An ordinary request may outlast its session, but one that goes on to open further objects must not.
	if hasSessionExpired(r) {
		return s3err.New("ExpiredToken", "")
	}
	who, err := a.gate.config.Keys.RefreshCaller(r.Context, a.Caller)
	if err != nil {
		return err
	}
	sub, err := a.gate.Authorize(w, r, who)
	if err != nil {
		return err
	}

	allowed := func(who *identity.Caller, b *bucket.Bucket) bool {
		return !hasSessionExpired(r) && sub.stillAllowed(who, b)
	}
	return sub.runRevocable(allowed, a.response.AbortFunc(false), run)
}

// CheckSubrequest returns the denial that ServeSubrequest would return for the caller and the bucket as a knows
// them. It lets a handler fail before its response begins.
func (a *Authorization) CheckSubrequest(r *request.Request) error {
	return a.gate.newUnauthorized(nil, r, a.Caller).Check(&a.Bucket, r.Op.Action, r.Key)
}

// awaitRateLimits counts a subrequest against its client's limits. It waits where an ordinary request would get
// SlowDown, since the client cannot retry a part of an archive.
func (g *Gate) awaitRateLimits(r *request.Request) error {
	client := limit.ClientFrom(r.Context)
	for _, name := range []string{client.Address, client.Credential} {
		for {
			exceeded, ok := errors.AsType[*limit.RateError](g.config.Rates.Admit(r.Context, name))
			if !ok {
				break
			}
			if err := r.Env.Sleep(r.Context, exceeded.Wait); err != nil {
				return err
			}
		}
	}
	return r.Context.Err()
}

func hasSessionExpired(r *request.Request) bool {
	return r.Signer.Session != nil && !r.Env.Wall().Before(r.Signer.Session.Expires)
}
