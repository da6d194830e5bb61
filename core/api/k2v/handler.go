package k2v

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"
	"strconv"
	"time"

	"granary/core/api/audit"
	"granary/core/api/intake"
	"granary/core/api/internal/signer"
	"granary/core/api/tracing"
	"granary/core/lib/crdt"
	"granary/core/lib/limit"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/cors"
	"granary/core/s3/policy"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/k2v"
)

// SigningService is the service name in the signatures of K2V requests.
const SigningService = "k2v"

// CausalityTokenHeader carries the causality token in both requests and responses.
const CausalityTokenHeader = "X-Garage-Causality-Token"

// jsonBodyMax is the maximum size of a JSON request body, in bytes.
const jsonBodyMax = 32 << 20

// ItemStore provides the item operations behind the K2V API. *k2v.Store implements it. Errors are those of
// packages k2v and quorum.
type ItemStore interface {
	// Read returns the values of an item.
	Read(ctx context.Context, k k2v.Key) (k2v.Item, error)
	// Insert writes a value and returns the causal context that a later write needs to supersede it, or nil
	// if concurrent values remain.
	Insert(ctx context.Context, w k2v.Write) (crdt.Context, error)
	// InsertIf writes a value if the condition holds.
	InsertIf(ctx context.Context, w k2v.Write, c k2v.Condition) (crdt.Context, error)
	// InsertBatch writes several values.
	InsertBatch(ctx context.Context, writes []k2v.Write) error
	// ReadBatch returns the items that match each of several range queries.
	ReadBatch(ctx context.Context, b bucket.BucketID, searches []k2v.Search) ([]k2v.SearchResult, error)
	// DeleteBatch deletes the items that the searches match, and returns the count for each search.
	DeleteBatch(ctx context.Context, b bucket.BucketID, searches []k2v.Search) ([]int, error)
	// ReadIndex lists partition keys.
	ReadIndex(ctx context.Context, b bucket.BucketID, r k2v.KeyRange) (k2v.IndexPage, error)
	// PollItem waits for an item to change.
	PollItem(ctx context.Context, k k2v.Key, seen crdt.Context, limit time.Duration) (k2v.Item, error)
	// PollRange waits for an item in a range of sort keys to change.
	PollRange(ctx context.Context, b bucket.BucketID, pk string, r k2v.KeyRange, seen string,
		limit time.Duration) (k2v.PollResult, error)
	// ValueMax returns the maximum size of a value, in bytes.
	ValueMax() int
}

// Buckets provides the bucket operations behind the K2V API. Errors are those of package bucket.
type Buckets interface {
	// ByName looks up a bucket by name.
	ByName(ctx context.Context, name string) (bucket.Bucket, error)
	// CORS returns a bucket's CORS rules for a request that has not been authenticated.
	CORS(ctx context.Context, name string) (cors.Rules, error)
	// ConfirmExists looks up a bucket's name again after a write failed with bucket.ErrWriteLocked. It returns nil if
	// the name still refers to the same bucket.
	ConfirmExists(ctx context.Context, b bucket.Bucket) error
	// RunRevocable calls f with a context that is cancelled if the request's access is revoked.
	RunRevocable(ctx context.Context, u bucket.RequestAuthorization, f func(context.Context) error) error
}

// Keys looks up the senders of requests. *identity.Store implements it.
type Keys interface{ signer.KeyStore }

// Config holds the dependencies and settings of a Handler. Env, Items, Buckets, Keys and Region are required.
type Config struct {
	Env     rt.Env
	Items   ItemStore
	Buckets Buckets
	Keys    Keys
	Region  string // the only region accepted in signatures
	// Ready returns an error while requests cannot be served. If nil, the handler is always ready.
	Ready func() error
	// OnClientTime, if not nil, receives the signing time of each authentic request that was not presigned.
	OnClientTime func(time.Time)
	// Documents is the memory budget for request and response bodies, which may be shared with other
	// endpoints. If nil, the handler creates its own.
	Documents *intake.MemoryBudget
	// Rates limits each client's request rate and bandwidth, and may be shared with other endpoints. If nil,
	// there are no limits.
	Rates *limit.ClientRateLimiter
	// Audit, if not nil, receives an entry for each request.
	Audit audit.Sink
	// Tracer, if not nil, times each request.
	Tracer *tracing.Tracer
	// NewRequestID, if not nil, returns the X-Amz-Request-Id of a response.
	NewRequestID func() string
	// Quotas checks writes against quotas. If nil, all writes are admitted.
	Quotas *quota.Enforcer
}

// Handler serves the K2V API on one node.
type Handler struct {
	Config
	verifier auth.Verifier
}

// New returns a Handler. It panics if a required field of the Config is not set.
func New(c Config) *Handler {
	if c.Env == nil || c.Items == nil || c.Buckets == nil || c.Keys == nil || c.Region == "" {
		rt.Break("k2v: Env, Items, Buckets, Keys and Region must be set; region is %q", c.Region)
	}
	if c.Ready == nil {
		c.Ready = func() error { return nil }
	}
	if c.Documents == nil {
		c.Documents = intake.NewMemoryBudget(c.Env)
	}
	return &Handler{Config: c, verifier: auth.Verifier{Region: c.Region, Service: SigningService, PathTwice: true,
		Lock: c.Env.NewLock()}}
}

// request holds the state of one K2V request while it is served. It is owned by the task that serves it.
type request struct {
	*Handler
	http          *http.Request
	w             http.ResponseWriter
	ctx           context.Context
	parsedRequest               // parsed operation and arguments
	verified      auth.Verified // result of authentication
	signer        identity.Signer
	caller        *identity.Caller
	bucket        bucket.Bucket
	received      *intake.BodyReader // request body; nil if none was read
	memory        intake.ResponseReservation
	interrupter   signer.Interrupter
	status        int // 0 until the response header is sent
	sent          int // size of the response body in bytes

	id          string                // request ID, or empty
	timing      *timing.Record        // nil without a tracer
	timedWriter timing.ResponseWriter // the writer below w
}

// errAborted indicates that the response could not be sent completely.
var errAborted = errors.New("the response was truncated")

// ServeHTTP handles one K2V request. It panics with http.ErrAbortHandler if it cannot complete a response.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := &request{Handler: h, ctx: limit.ContextForRequest(r), timing: h.Tracer.StartRequest()}
	c.ctx, c.timedWriter = timing.With(c.ctx, c.timing), timing.ResponseWriter{ResponseWriter: w, Record: c.timing}
	c.w, c.http = h.Rates.Throttle(&c.timedWriter, r, &c.ctx)
	start := h.Env.Now()
	if h.NewRequestID != nil {
		c.id = h.NewRequestID()
		w.Header()["X-Amz-Request-Id"] = []string{c.id}
	}
	w.Header()["Server"] = []string{"granary"}
	w.Header()["X-Content-Type-Options"] = []string{"nosniff"}
	err := rt.Guard(h.Env, "k2v request", c.serve)
	if errors.Is(err, bucket.ErrWriteLocked) {
		if changed := h.Buckets.ConfirmExists(c.ctx, c.bucket); changed != nil {
			err = changed
		}
	}
	if err != nil {
		err = c.sendError(err)
	}
	if c.received != nil {
		c.received.Release()
	}
	entry := c.auditEntry()
	h.Tracer.FinishRequest(c.timing, &entry)
	if h.Audit != nil {
		h.Audit(entry)
	}
	h.Env.Count("k2v_requests_total", 1, "operation", c.opName(), "status", strconv.Itoa(c.status))
	if !c.isLongPoll() {
		h.Env.Observe("k2v_request_seconds", (h.Env.Now() - start).Seconds(), "operation", c.opName())
	}
	if errors.Is(err, errAborted) {
		panic(http.ErrAbortHandler)
	}
}

// auditEntry returns the audit log entry for the request.
func (c *request) auditEntry() audit.Entry {
	e := audit.Entry{API: "k2v", From: c.http.RemoteAddr, Operation: c.opName(),
		Bucket: c.bucketName, Object: c.pk, Status: c.status, Sent: int64(c.sent), RequestID: c.id}
	e.SetAccessKey(c.verified.Key, c.authRequest())
	signer.Describe(&e, &c.signer)
	if c.received != nil {
		e.Received = c.received.Size()
	}
	return e
}

func (c *request) serve() error {
	if err := c.Ready(); err != nil {
		return newError("ServiceUnavailable", "%v", err)
	}
	var err error
	c.parsedRequest, err = parseRequest(c.http)
	c.setCORSHeaders()
	if err != nil {
		return err
	}
	if err := c.Rates.AdmitByAddress(c.ctx); err != nil {
		return err
	}
	if c.op == opPreflight {
		return c.handlePreflight()
	}
	if err := cmp.Or(c.authenticateAndAuthorize(), c.rejectBatchCondition()); err != nil {
		return err
	}
	return c.run()
}

// authenticateAndAuthorize verifies the signature, looks up the bucket and checks the access key's permission on it.
func (c *request) authenticateAndAuthorize() error {
	r := c.authRequest()
	v, err := c.verifier.Verify(&r, c.Env.Wall(), signer.SecretLookup(c.ctx, c.Keys, &c.signer))
	switch {
	case err != nil:
		return err
	case v.Mechanism == auth.Anonymous:
		return newError("AccessDenied",
			"anonymous access is not supported: sign the request for the service k2v")
	}
	if c.OnClientTime != nil && v.PresignedSignature == "" {
		c.OnClientTime(v.At)
	}
	c.verified = v
	if c.caller, err = c.Keys.ResolveCaller(c.ctx, c.signer, string(v.Secret)); err != nil {
		return err
	}
	if c.ctx, err = c.Rates.AdmitByCredential(c.ctx, signer.RateCredential(&v, c.caller)); err != nil {
		return err
	}
	if c.bucket, err = c.Buckets.ByName(c.ctx, c.bucketName); err != nil {
		return err
	}
	if !cors.HasOrigin(c.http.Header) { // for cross-origin requests, setCORSHeaders has already done this
		c.bucket.CORS.SetResponseHeaders(c.w.Header(), c.http.Header, c.http.Method)
	}
	return c.checkPermission(c.caller, &c.bucket)
}

// checkPermission checks that a caller may read or write the bucket, as the operation requires.
func (c *request) checkPermission(who *identity.Caller, b *bucket.Bucket) error {
	from, _ := netip.ParseAddrPort(c.http.RemoteAddr)
	r := policy.Request{Action: policy.K2VRead, Peer: from.Addr().Unmap().WithZone(""), TLS: c.http.TLS != nil,
		Time: c.Env.Wall(), Header: c.http.Header}
	if c.op.writes {
		r.Action = policy.K2VWrite
	}
	if d := b.Decide(who, r); !d.Allowed {
		return newError("AccessDenied", "this key may not perform %s in bucket %s: %s", r.Action, b.Name, d.Rule)
	}
	return nil
}

// run executes the operation, and cancels it if the request's access is revoked.
func (c *request) run() error {
	outer := c.ctx
	defer func() { c.ctx = outer }()
	return c.Buckets.RunRevocable(outer, bucket.RequestAuthorization{Caller: c.caller,
		Bucket: c.bucket, Writes: c.op.writes, Abort: c.interrupter.AbortFunc(c.w, c.http, c.op.writes ||
			c.op.longPoll),
		Allowed: func(who *identity.Caller, b *bucket.Bucket) bool { return c.checkPermission(who, b) == nil }},
		func(ctx context.Context) error {
			c.memory = c.Documents.NewResponseReservation(ctx)
			defer c.memory.Release()
			c.ctx = k2v.WithMemoryReservation(ctx, c.memory.Reserve)
			if c.op.longPoll {
				defer c.timing.Begin(timing.Poll).End()
			}
			return c.op.run(c)
		})
}

// authRequest returns the parts of the request that the signature covers.
func (c *request) authRequest() auth.Request {
	path, query := intake.RawPathAndQuery(c.http)
	return auth.Request{Method: c.http.Method, Path: path, Query: query, Host: c.http.Host,
		Header:        c.http.Header,
		ContentLength: c.http.ContentLength, TransferEncoding: c.http.TransferEncoding}
}

// itemKey returns the key of the item that the request addresses.
func (c *request) itemKey() k2v.Key {
	return k2v.Key{Bucket: c.bucket.ID, PK: c.pk, SK: c.params.Get("sort_key")}
}

// writeHeader sends the response status and headers. length is the Content-Length, or -1 to omit it.
func (c *request) writeHeader(status int, length int) {
	if length >= 0 {
		c.w.Header().Set("Content-Length", strconv.Itoa(length))
	}
	c.status = status
	c.interrupter.BeginResponse(c.w.Header())
	c.w.WriteHeader(status)
}

// sendBody sends a response with a body. Successful reads are charged to the response memory budget.
func (c *request) sendBody(status int, contentType string, body []byte) error {
	if status == http.StatusOK && !c.op.writes { // a completed write must not fail here
		if err := c.memory.Reserve(len(body)); err != nil {
			return err
		}
	}
	c.w.Header().Set("Content-Type", contentType)
	c.writeHeader(status, len(body))
	if c.http.Method == http.MethodHead {
		return nil
	}
	n, err := c.w.Write(body)
	if c.sent += n; err != nil {
		return errAborted
	}
	return nil
}

// sendJSON sends v as a JSON response.
func (c *request) sendJSON(status int, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return c.sendBody(status, "application/json", b)
}

// sendEmpty sends a response without a body.
func (c *request) sendEmpty(status int) error {
	c.writeHeader(status, -1)
	return nil
}
