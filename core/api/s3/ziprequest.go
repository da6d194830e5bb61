package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"

	"granary/core/lib/limit"
	"granary/core/lib/zipstream"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// A ZIP download has no access of its own to the bucket. It makes a subrequest for each listing and each object,
// which inherits the verified signature and the connection of the outer request, and is rate-limited, authorized,
// rechecked and audited as if the client had sent it.

// withoutReadConditions returns a copy of the headers without those that make a read partial or conditional.
func withoutReadConditions(h http.Header) http.Header {
	h = maps.Clone(h)
	for _, name := range []string{"Range", ifMatch, ifNoneMatch, ifModifiedSince, ifUnmodifiedSince} {
		h.Del(name)
	}
	return h
}

// newSubrequest returns a request that has been authenticated, but not authorized. It discards its response body.
func (z *zipDownload) newSubrequest(ctx context.Context, id opID, key object.Key) *request {
	o, op := z.outer, &operations[id]
	return &request{h: o.h, http: o.http, ctx: ctx, id: o.id, start: o.start,
		w:       &subresponse{header: http.Header{}, body: io.Discard},
		objects: o.h.objects, authorizer: o.authorizer, keys: o.keys, headers: z.headers,
		bucketName: o.bucketName, key: key, at: op.at, op: op, opID: id, opName: op.name,
		verified: o.verified, signer: o.signer, caller: o.caller}
}

// serveSubrequest authorizes a subrequest and calls run. If the authorization ends meanwhile, it cancels c.ctx,
// and interrupts the outer response, whose client may have stopped reading.
func (z *zipDownload) serveSubrequest(c *request, run func() error) error {
	err := c.passChecks((*request).awaitRateLimits, (*request).refreshZipCaller, (*request).authorizeBucket)
	if err != nil {
		return c.finishSubrequest(err)
	}
	allowed := func(who *identity.Caller, b *bucket.Bucket) bool {
		return !c.hasSessionExpired() && c.stillAllowed(who, b)
	}
	err = c.authorizer.RunRevocable(c.ctx, bucket.RequestAuthorization{Caller: c.caller, Bucket: c.bucket,
		Allowed: allowed, Abort: z.outer.interrupter.AbortFunc(z.outer.w, z.outer.http, false)},
		func(ctx context.Context) error {
			c.ctx = ctx
			return run()
		})
	return c.finishSubrequest(err)
}

// finishSubrequest writes the audit log entry of a subrequest, and adds the object's key to its error.
func (c *request) finishSubrequest(err error) error {
	c.status = http.StatusOK
	if err != nil {
		f := toAPIError(err, false)
		c.status, c.errorCode = f.status, f.name
		if key := sanitizeForMessage(string(c.key)); key != "" {
			message := fmt.Sprintf("The file %q cannot be downloaded. %s", key, f.clientMessage())
			err = wrapError(f.name, message, f.cause).addDetail("Key", key)
		}
	}
	if c.h.audit != nil {
		entry := c.auditEntry()
		entry.Batch = true
		c.h.audit(entry)
	}
	return err
}

// awaitRateLimits counts a subrequest against its client's limits. It waits where an ordinary request would get
// SlowDown, since the client cannot retry a part of an archive.
func (c *request) awaitRateLimits() error {
	client := limit.ClientFrom(c.ctx)
	for _, name := range []string{client.Address, client.Credential} {
		for {
			exceeded, ok := errors.AsType[*limit.RateError](c.h.rates.Admit(name))
			if !ok {
				break
			}
			if err := c.h.env.Sleep(c.ctx, exceeded.Wait); err != nil {
				return err
			}
		}
	}
	return c.ctx.Err()
}

// refreshZipCaller reloads the caller. An ordinary request may outlast its session, but a download must not,
// because it goes on to open further objects.
func (c *request) refreshZipCaller() (err error) {
	if c.hasSessionExpired() {
		return newError("ExpiredToken", "")
	}
	c.caller, err = c.h.keys.RefreshCaller(c.ctx, c.caller)
	return err
}

func (c *request) hasSessionExpired() bool {
	return c.signer.Session != nil && !c.h.env.Wall().Before(c.signer.Session.Expires)
}

// copyContent runs a GetObject subrequest, and writes the content to w. The object must have the given size.
func (c *request) copyContent(w io.Writer, size int64) error {
	response := &subresponse{header: http.Header{}, body: w, size: size}
	c.w = response
	err := c.runOperation()
	if response.wrongSize {
		return newError("PreconditionFailed", "It was replaced during the download.")
	}
	return err
}

// subresponse receives the response to a subrequest.
type subresponse struct {
	header    http.Header
	body      io.Writer
	size      int64 // the expected length of the body
	wrongSize bool
}

// Header implements http.ResponseWriter.
func (r *subresponse) Header() http.Header { return r.header }

// WriteHeader implements http.ResponseWriter.
func (r *subresponse) WriteHeader(int) { r.wrongSize = r.header.Get("Content-Length") != itoa(r.size) }

// Write passes on a body of the expected length, and refuses any other.
func (r *subresponse) Write(p []byte) (int, error) {
	if r.wrongSize {
		return 0, zipstream.ErrSize
	}
	return r.body.Write(p)
}
