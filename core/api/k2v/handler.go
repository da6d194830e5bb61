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
	"granary/core/api/signer"
	"granary/core/lib/crdt"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/cors"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
)

// Service is the service name in the signatures of K2V requests.
const Service = "k2v"

// TokenHeader carries the causality token in both requests and responses.
const TokenHeader = "X-Garage-Causality-Token"

// documentMax is the maximum size of a JSON request body, in bytes.
const documentMax = 32 << 20

// Items provides the item operations behind the K2V API. *k2v.Store implements it. Errors are those of
// packages k2v and quorum.
type Items interface {
	// Read returns the values of an item.
	Read(ctx context.Context, k k2v.Key) (k2v.Item, error)
	// Insert writes a value and returns its causal context, or nil if concurrent values remain.
	Insert(ctx context.Context, w k2v.Write) (crdt.Context, error)
	// InsertIf writes a value if the condition holds.
	InsertIf(ctx context.Context, w k2v.Write, c k2v.Condition) (crdt.Context, error)
	// InsertBatch writes several values.
	InsertBatch(ctx context.Context, writes []k2v.Write) error
	// ReadBatch runs several searches.
	ReadBatch(ctx context.Context, b bucket.BucketID, searches []k2v.Search) ([]k2v.SearchResult, error)
	// DeleteBatch deletes the items that the searches match, and returns the count for each search.
	DeleteBatch(ctx context.Context, b bucket.BucketID, searches []k2v.Search) ([]int, error)
	// ReadIndex lists partition keys.
	ReadIndex(ctx context.Context, b bucket.BucketID, r k2v.Range) (k2v.PartitionPage, error)
	// PollItem waits for an item to change.
	PollItem(ctx context.Context, k k2v.Key, seen crdt.Context, limit time.Duration) (k2v.Item, error)
	// PollRange waits for an item in a range of sort keys to change.
	PollRange(ctx context.Context, b bucket.BucketID, pk string, r k2v.Range, seen string,
		limit time.Duration) (k2v.Changes, error)
	// ValueMax returns the maximum size of a value, in bytes.
	ValueMax() int
}

// Buckets provides the bucket and access key operations behind the K2V API. Errors are those of package
// bucket.
type Buckets interface {
	// ByName looks up a bucket by name.
	ByName(ctx context.Context, name string) (bucket.Bucket, error)
	// CORS returns a bucket's CORS rules for a request that has not been authenticated.
	CORS(ctx context.Context, name string) (cors.Rules, error)
	// Revalidate looks up a bucket's name again after a write failed with bucket.ErrClosed. It returns nil if
	// the name still refers to the same bucket.
	Revalidate(ctx context.Context, b bucket.Bucket) error
	// Run calls f with a context that is cancelled if the request's access is revoked.
	Run(ctx context.Context, u bucket.Authorization, f func(context.Context) error) error
	signer.Keys
}

// Config holds the dependencies and settings of a Handler. Env, Items, Buckets and Region are required.
type Config struct {
	Env     rt.Env
	Items   Items
	Buckets Buckets
	Region  string // the only region accepted in signatures
	// Ready returns an error while requests cannot be served. If nil, the handler is always ready.
	Ready func() error
	// Documents is the memory budget for request and response bodies, which may be shared with other
	// endpoints. If nil, the handler creates its own.
	Documents *intake.Budget
	// Rates limits each client's request rate and bandwidth, and may be shared with other endpoints. If nil,
	// there are no limits.
	Rates *limit.ClientRates
	// Audit, if not nil, receives an entry for each request.
	Audit audit.Sink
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
	if c.Env == nil || c.Items == nil || c.Buckets == nil || c.Region == "" {
		rt.Break("k2v: Env, Items, Buckets and Region must be set; region is %q", c.Region)
	}
	if c.Ready == nil {
		c.Ready = func() error { return nil }
	}
	if c.Documents == nil {
		c.Documents = intake.NewBudget(c.Env)
	}
	return &Handler{Config: c, verifier: auth.Verifier{Region: c.Region, Service: Service, PathTwice: true,
		Lock: c.Env.NewLock()}}
}

// call holds the state of one K2V request. It is owned by the request's task.
type call struct {
	*Handler
	http     *http.Request
	w        http.ResponseWriter
	ctx      context.Context
	request                // parsed operation and arguments
	verified auth.Verified // result of authentication
	signer   bucket.Key
	bucket   bucket.Bucket
	received *intake.Document // request body; nil if none was read
	memory   intake.Response
	cutter   signer.Interrupter
	status   int // 0 until the response header is sent
	sent     int // size of the response body in bytes
}

// errAborted indicates that the response could not be sent completely.
var errAborted = errors.New("the response was truncated")

// ServeHTTP handles one K2V request. It panics with http.ErrAbortHandler if it cannot complete a response.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := &call{Handler: h, ctx: limit.RequestContext(r)}
	c.w, c.http = h.Rates.Throttle(w, r, &c.ctx)
	start := h.Env.Now()
	w.Header()["Server"] = []string{"granary"}
	w.Header()["X-Content-Type-Options"] = []string{"nosniff"}
	err := rt.Guard(h.Env, "k2v request", c.serve)
	if errors.Is(err, bucket.ErrClosed) {
		if changed := h.Buckets.Revalidate(c.ctx, c.bucket); changed != nil {
			err = changed
		}
	}
	if err != nil {
		err = c.sendError(err)
	}
	if c.received != nil {
		c.received.Release()
	}
	if h.Audit != nil {
		h.Audit(c.auditEntry())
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
func (c *call) auditEntry() audit.Entry {
	e := audit.Entry{API: "k2v", From: c.http.RemoteAddr, Operation: c.opName(),
		Bucket: c.bucketName, Object: c.pk, Status: c.status, Sent: int64(c.sent)}
	e.SetSigner(c.verified.Key, c.authRequest())
	if c.received != nil {
		e.Received = c.received.Size()
	}
	return e
}

func (c *call) serve() error {
	if err := c.Ready(); err != nil {
		return newError("ServiceUnavailable", "%v", err)
	}
	var err error
	c.request, err = parseRequest(c.http)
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
	if err := cmp.Or(c.authenticate(), c.rejectBatchCondition()); err != nil {
		return err
	}
	return c.run()
}

// authenticate verifies the signature, looks up the bucket and checks the access key's permission on it.
func (c *call) authenticate() error {
	r := c.authRequest()
	v, err := c.verifier.Verify(&r, c.Env.Wall(), signer.Lookup(c.ctx, c.Buckets, &c.signer))
	switch {
	case err != nil:
		return err
	case v.Mechanism == auth.Anonymous:
		return newError("AccessDenied",
			"anonymous access is not supported: sign the request for the service k2v")
	}
	c.verified = v
	if c.ctx, err = c.Rates.AdmitByCredential(c.ctx, v.Credential()); err != nil {
		return err
	}
	if c.bucket, err = c.Buckets.ByName(c.ctx, c.bucketName); err != nil {
		return err
	}
	if !cors.HasOrigin(c.http.Header) { // for cross-origin requests, setCORSHeaders has already done this
		c.bucket.CORS.SetResponseHeaders(c.w.Header(), c.http.Header, c.http.Method)
	}
	return c.checkPermission(&c.bucket)
}

// checkPermission checks that the access key has the read or write permission that the operation requires.
func (c *call) checkPermission(b *bucket.Bucket) error {
	switch g, _ := b.Grant(c.signer.ID); {
	case c.op.writes && !g.Write:
		return newError("AccessDenied", "this key lacks the write permission in bucket %s", b.Name)
	case !c.op.writes && !g.Read:
		return newError("AccessDenied", "this key lacks the read permission in bucket %s", b.Name)
	}
	return nil
}

// run executes the operation, and cancels it if the request's access is revoked.
func (c *call) run() error {
	outer := c.ctx
	defer func() { c.ctx = outer }()
	return c.Buckets.Run(outer, bucket.Authorization{Key: c.signer.ID, Secret: string(c.verified.Secret),
		Bucket: c.bucket, Writes: c.op.writes, Abort: c.cutter.Func(c.w, c.http, c.op.writes || c.op.longPoll),
		Allowed: func(b *bucket.Bucket) bool { return c.checkPermission(b) == nil }},
		func(ctx context.Context) error {
			c.memory = c.Documents.Response(ctx)
			defer c.memory.Release()
			c.ctx = k2v.WithMemoryReservation(ctx, c.memory.Reserve)
			return c.op.run(c)
		})
}

// authRequest returns the parts of the request that the signature covers.
func (c *call) authRequest() auth.Request {
	path, query := intake.RequestLine(c.http)
	return auth.Request{Method: c.http.Method, Path: path, Query: query, Host: c.http.Host,
		Header:        c.http.Header,
		ContentLength: c.http.ContentLength, TransferEncoding: c.http.TransferEncoding}
}

// itemKey returns the key of the item that the request addresses.
func (c *call) itemKey() k2v.Key {
	return k2v.Key{Bucket: c.bucket.ID, PK: c.pk, SK: c.params.Get("sort_key")}
}

// writeHeader sends the response status and headers. length is the Content-Length, or -1 to omit it.
func (c *call) writeHeader(status int, length int) {
	if length >= 0 {
		c.w.Header().Set("Content-Length", strconv.Itoa(length))
	}
	c.status = status
	c.cutter.BeginResponse(c.w.Header())
	c.w.WriteHeader(status)
}

// sendBody sends a response with a body. Successful reads are charged to the response memory budget.
func (c *call) sendBody(status int, contentType string, body []byte) error {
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
func (c *call) sendJSON(status int, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return c.sendBody(status, "application/json", b)
}

// sendEmpty sends a response without a body.
func (c *call) sendEmpty(status int) error {
	c.writeHeader(status, -1)
	return nil
}
