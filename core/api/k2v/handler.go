package k2v

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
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

// UseReserveHeader, with the value "true", lets full nodes accept an InsertItem request from a bounded allowance.
// It is ignored unless Config.ReserveKey has signed the request.
const UseReserveHeader = "X-Granary-Use-Reserve"

// ReplicationHeader, with the value "true", marks the batches of replication and imports. InsertBatch then marks its
// values as copies, and ReadBatch reports the time of each item's newest other value.
const ReplicationHeader = "X-Granary-Replication"

// FeatureLevelHeader carries the cluster's feature level in the responses to authenticated requests. It tells a mail
// server outside the cluster that an upgrade has finished.
const FeatureLevelHeader = "X-Granary-Feature-Level"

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
	// Resolve looks up a bucket by name.
	Resolve(ctx context.Context, name string) (bucket.Bucket, error)
	// CORS returns a bucket's CORS rules for a request that has not been authenticated.
	CORS(ctx context.Context, name string) (cors.Rules, error)
	// ConfirmExists looks up a bucket's name again after a write failed with bucket.ErrWriteLocked. It returns nil if
	// any bucket has that name, even a new one.
	ConfirmExists(ctx context.Context, b bucket.Bucket) error
	// RunRevocable calls f with a context that is cancelled if the request's access is revoked.
	RunRevocable(ctx context.Context, u bucket.RequestAuthorization, f func(context.Context) error) error
}

// Config holds the dependencies and settings of a Handler. A function or pointer may be nil only if its
// comment says so.
type Config struct {
	Env     rt.Env
	Items   ItemStore
	Buckets Buckets
	Keys    signer.CallerStore
	Region  string // the region accepted in signatures
	// AnyRegion also accepts signatures for all other regions.
	AnyRegion bool
	// DefaultCORS applies to buckets that have no CORS rules.
	DefaultCORS cors.Rules
	// Ready returns an error while requests cannot be served.
	Ready func() error
	// OnClientTime, if not nil, receives the signing time of each authentic request that was not presigned.
	OnClientTime func(time.Time)
	// Documents is the memory budget for request and response bodies, which may be shared with other
	// endpoints.
	Documents *intake.MemoryBudget
	// Rates limits each client's request rate and bandwidth, and may be shared with other endpoints. If nil,
	// there are no limits.
	Rates *limit.ClientRateLimiter
	// Audit, if not nil, receives an entry for each request.
	Audit audit.Sink
	// Tracer, if not nil, times each request.
	Tracer *tracing.Tracer
	// NewRequestID returns the X-Amz-Request-Id of a response.
	NewRequestID func() string
	// Quotas checks writes against quotas. If nil, all writes are admitted.
	Quotas *quota.Enforcer
	// ReserveKey is the only access key that may send UseReserveHeader. Any other could use up the allowance.
	ReserveKey identity.KeyID
	// FeatureLevel returns the value of FeatureLevelHeader.
	FeatureLevel func() int
}

// Handler serves the K2V API on one node.
type Handler struct {
	Config
	verifier auth.Verifier
}

// New returns a Handler. It panics if Env, Items, Buckets, Keys or Region is not set.
func New(c Config) *Handler {
	if c.Env == nil || c.Items == nil || c.Buckets == nil || c.Keys == nil || c.Region == "" {
		rt.Break("k2v: Env, Items, Buckets, Keys and Region must be set; region is %q", c.Region)
	}
	return &Handler{
		Config: c,
		verifier: auth.Verifier{
			Region:    c.Region,
			AnyRegion: c.AnyRegion,
			Service:   SigningService,
			PathTwice: true,
		},
	}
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

	id          string                // request ID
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

	c.id = h.NewRequestID()
	w.Header()["X-Amz-Request-Id"] = []string{c.id}
	w.Header()["Server"] = []string{"granary"}
	w.Header()["X-Content-Type-Options"] = []string{"nosniff"}

	err := rt.Guard(h.Env, "k2v request", c.serve)

	// Writes are locked while a bucket is being deleted. If the deletion has finished, the client is told so. The
	// failure of that lookup must not be reported instead, because other replicas may have stored the write.
	if errors.Is(err, bucket.ErrWriteLocked) {
		changed := h.Buckets.ConfirmExists(c.ctx, c.bucket)
		if errors.Is(changed, bucket.ErrNoSuchBucket) {
			err = changed
		}
	}
	if err != nil {
		err = c.sendError(err)
	}
	if c.received != nil {
		c.received.Release()
	}
	if c.caller != nil && !c.interrupter.Interrupted() {
		intake.AllowSlowDrain(w)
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
func (r *request) auditEntry() audit.Entry {
	e := audit.Entry{
		API:       "k2v",
		From:      r.http.RemoteAddr,
		Operation: r.opName(),
		Bucket:    cmp.Or(r.bucket.Name, r.bucketName),
		Object:    r.pk,
		Status:    r.status,
		Sent:      int64(r.sent),
		RequestID: r.id,
	}
	e.SetAccessKey(r.verified.Key, r.authRequest())
	signer.Describe(&e, &r.signer)
	if r.received != nil {
		e.Received = r.received.Size()
	}
	return e
}

func (r *request) serve() error {
	if err := r.Ready(); err != nil {
		return newError("ServiceUnavailable", "%v", err)
	}
	var err error
	r.parsedRequest, err = parseRequest(r.http)
	r.setCORSHeaders()
	if err != nil {
		return err
	}
	if r.ctx, err = r.Rates.AdmitByAddress(r.ctx); err != nil {
		return err
	}

	if r.op == opPreflight {
		return r.handlePreflight()
	}
	if err := cmp.Or(r.authenticateAndAuthorize(), r.rejectBatchCondition()); err != nil {
		return err
	}
	return r.run()
}

// authenticateAndAuthorize verifies the signature, looks up the bucket and checks the access key's permission on it.
func (r *request) authenticateAndAuthorize() error {
	parts := r.authRequest()
	v, err := r.verifier.Verify(&parts, r.Env.Wall(), signer.SecretLookup(r.ctx, r.Keys, &r.signer))
	switch {
	case err != nil:
		return err
	case v.Mechanism == auth.Anonymous:
		return newError("AccessDenied",
			"anonymous access is not supported: sign the request for the service k2v")
	}

	// A presigned URL may be days old, so its time says nothing about the client's clock.
	if r.OnClientTime != nil && v.PresignedSignature == "" {
		r.OnClientTime(v.At)
	}
	r.verified = v
	if r.caller, err = r.Keys.ResolveCaller(r.ctx, r.signer, string(v.Secret)); err != nil {
		return err
	}
	if r.ctx, r.caller, err = signer.AdmitCaller(r.ctx, r.Env, r.Rates, r.Keys, &v, r.caller); err != nil {
		return err
	}
	r.w.Header()[FeatureLevelHeader] = []string{strconv.Itoa(r.FeatureLevel())}

	if r.bucket, err = r.Buckets.Resolve(r.ctx, r.bucketName); err != nil {
		return err
	}
	if !cors.HasOrigin(r.http.Header) { // for cross-origin requests, setCORSHeaders has already done this
		r.bucket.CORS.SetResponseHeaders(r.w.Header(), r.http.Header, r.http.Method)
	}
	return r.checkPermission(r.caller, &r.bucket)
}

// checkPermission checks that a caller may read or write the bucket, as the operation requires.
func (r *request) checkPermission(who *identity.Caller, b *bucket.Bucket) error {
	asked := policy.DescribeConnection(r.http, r.Env.Wall())
	asked.Action = policy.K2VRead
	if r.op.writes {
		asked.Action = policy.K2VWrite
	}
	if d := b.Decide(who, asked); !d.Allowed {
		return newError("AccessDenied", "this key may not perform %s in bucket %s: %s", asked.Action, b.Name, d.Rule)
	}
	return nil
}

// run executes the operation, and cancels it if the request's access is revoked.
func (r *request) run() error {
	outer := r.ctx
	defer func() { r.ctx = outer }()
	return r.Buckets.RunRevocable(outer, bucket.RequestAuthorization{
		Caller: r.caller,
		Bucket: r.bucket,
		Writes: r.op.writes,
		Abort: r.interrupter.AbortFunc(r.w, r.http, r.op.writes ||
			r.op.longPoll),
		Allowed: func(who *identity.Caller, b *bucket.Bucket) bool { return r.checkPermission(who, b) == nil },
	},
		func(ctx context.Context) error {
			r.memory = r.Documents.NewResponseReservation(ctx)
			defer r.memory.Release()
			r.ctx = k2v.WithMemoryReservation(ctx, r.memory.Reserve)
			if r.op.longPoll {
				defer r.timing.Begin(timing.Poll).End()
			}
			return r.op.run(r)
		})
}

// authRequest returns the parts of the request that the signature covers.
func (r *request) authRequest() auth.Request {
	path, query := intake.RawPathAndQuery(r.http)
	return auth.NewRequest(r.http, path, query)
}

// itemKey returns the key of the item that the request addresses.
func (r *request) itemKey() k2v.Key {
	return k2v.Key{Bucket: r.bucket.ID, PK: r.pk, SK: r.params.Get("sort_key")}
}

// writeHeader sends the response status and headers. length is the Content-Length, or -1 to omit it.
func (r *request) writeHeader(status int, length int) {
	if length >= 0 {
		r.w.Header().Set("Content-Length", strconv.Itoa(length))
	}
	r.status = status
	r.interrupter.BeginResponse(r.w.Header())
	r.w.WriteHeader(status)
}

// sendBody sends a response with a body. Successful reads are charged to the response memory budget.
func (r *request) sendBody(status int, contentType string, body []byte) error {
	if status == http.StatusOK && !r.op.writes { // a completed write must not fail here
		if err := r.memory.Reserve(len(body)); err != nil {
			return err
		}
	}
	if r.status == 0 { // otherwise sendKeepAlive has begun the response
		r.w.Header().Set("Content-Type", contentType)
		r.writeHeader(status, len(body))
	}
	if r.http.Method == http.MethodHead {
		return nil
	}
	n, err := r.w.Write(body)
	r.sent += n
	if err != nil {
		return errAborted
	}
	return nil
}

// sendKeepAlive begins a successful JSON response if necessary, and sends a space. A later error aborts the response.
// Write errors are ignored, because a broken connection also cancels the request's context.
func (r *request) sendKeepAlive() {
	if r.status == 0 {
		r.w.Header().Set("Content-Type", "application/json")
		r.writeHeader(http.StatusOK, -1)
	}
	n, _ := r.w.Write([]byte(" "))
	r.sent += n
	http.NewResponseController(r.w).Flush()
}

// sendJSON sends v as a JSON response.
func (r *request) sendJSON(status int, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return r.sendBody(status, "application/json", b)
}

// sendEmpty sends a response without a body.
func (r *request) sendEmpty(status int) error {
	r.writeHeader(status, -1)
	return nil
}
