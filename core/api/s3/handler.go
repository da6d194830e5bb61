package s3

import (
	"cmp"
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"granary/core/api/audit"
	"granary/core/api/intake"
	"granary/core/api/internal/signer"
	"granary/core/api/sts"
	"granary/core/api/tracing"
	"granary/core/lib/limit"
	"granary/core/lib/timing"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/s3/ssec"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// Config holds the dependencies and settings of a Handler. Env, Objects, Buckets, Keys and Region are required.
type Config struct {
	Env     rt.Env
	Objects Objects
	Buckets Buckets
	Keys    Keys
	// Region is the only region accepted in signatures.
	Region string
	// SigV2 selects the requests that may use Signature Version 2 instead of Version 4.
	SigV2 auth.SigV2Mode
	// Domain lists the base domains, without ports, for virtual-hosted-style requests: with "s3.example.org",
	// a request to b.s3.example.org addresses bucket b. If empty, only path-style requests are served.
	Domain []string
	// WebsiteURL is the URL of a bucket's static website, with BUCKET in place of the bucket name. It is
	// empty if website hosting is disabled.
	WebsiteURL string
	// Ready returns an error while requests cannot be served. Clients receive its text with status 503. If
	// nil, the handler is always ready.
	Ready func() error
	// OnClientTime, if not nil, receives the signing time of each authentic request that was not presigned.
	OnClientTime func(time.Time)
	// Encrypted reports whether all storage nodes encrypt data at rest. If nil, they are assumed not to.
	Encrypted func() bool
	// UnsignedMax limits concurrent anonymous requests; 0 means 1024. Further anonymous requests get
	// SlowDown, which reserves capacity for signed requests.
	UnsignedMax int64
	// Documents is the memory budget for XML documents, which may be shared with other endpoints. If nil, the
	// handler creates its own.
	Documents *intake.MemoryBudget
	// Rates limits each client's request rate and bandwidth, and may be shared with other endpoints. If nil,
	// there are no limits.
	Rates *limit.ClientRateLimiter
	// BucketsMax is the maximum number of buckets that an access key may own; 0 means no limit.
	BucketsMax int
	// LifecycleDay is the length of a day in lifecycle rules, used for the x-amz-expiration header.
	LifecycleDay lifecycle.DayLength
	// Quotas checks writes against quotas. If nil, all writes are admitted.
	Quotas Quotas
	// Offline admits reads while the node is cut off. If nil, there are no offline reads.
	Offline OfflineReads
	// Audit, if not nil, receives an entry for each request.
	Audit audit.Sink
	// Tracer, if not nil, times each request.
	Tracer *tracing.Tracer
	// Outbound is the HTTP client for read-through requests to import sources. It is required if any bucket
	// has a source.
	Outbound outbound.Client
	// WebIdentity verifies the tokens of OpenID providers for STS. If nil, all are refused.
	WebIdentity *sts.WebIdentity
}

// Handler serves the S3 API on one node.
type Handler struct {
	env        rt.Env
	objects    Objects
	buckets    Buckets
	keys       Keys
	region     string
	domain     []string
	websiteURL string
	host       string // HostId in responses
	ids        *rand.Rand
	verifier   auth.Verifier
	sts        *sts.Service
	bufferPool bufferPool
	unsigned   *limit.Semaphore
	downloads  *limit.Semaphore // limits downloads from import sources
	creating   *limit.Semaphore // counts each access key's CreateBucket requests in flight

	zipIndexes, zipPrefetches *limit.Semaphore // the memory of ZIP downloads, in bytes
	zipGuests                 *limit.Semaphore // counts the part of zipIndexes that each zipDownload.guest holds

	// The remaining fields are documented in Config.
	ready      func() error
	onSigned   func(time.Time) // Config.OnClientTime
	encrypted  func() bool
	documents  *intake.MemoryBudget
	rates      *limit.ClientRateLimiter
	bucketsMax int
	quotas     Quotas
	offline    OfflineReads
	audit      audit.Sink
	tracer     *tracing.Tracer
	outbound   outbound.Client

	lifecycleDay lifecycle.DayLength
}

// New returns a Handler. It panics if a required field of the Config is not set.
func New(c Config) *Handler {
	if c.Env == nil || c.Objects == nil || c.Buckets == nil || c.Keys == nil || c.Region == "" {
		rt.Break("s3: Env, Objects, Buckets, Keys and Region must be set; region is %q", c.Region)
	}
	if c.Documents == nil {
		c.Documents = intake.NewMemoryBudget(c.Env)
	}
	h := &Handler{
		env: c.Env, objects: c.Objects, buckets: c.Buckets, keys: c.Keys, region: c.Region, domain: c.Domain,
		websiteURL: c.WebsiteURL,
		ready:      c.Ready, encrypted: c.Encrypted, onSigned: c.OnClientTime,
		host: c.Env.Self().Short(), ids: c.Env.Rand("s3 request id"),
		verifier:   auth.Verifier{Region: c.Region, Service: "s3", V2: c.SigV2, Lock: c.Env.NewLock()},
		sts:        &sts.Service{Env: c.Env, Store: c.Keys, WebIdentity: c.WebIdentity},
		bufferPool: bufferPool{lock: c.Env.NewLock()},
		unsigned:   limit.NewSemaphore(c.Env, cmp.Or(c.UnsignedMax, 1024)),
		downloads:  limit.NewSemaphore(c.Env, importDownloadsMax).WithReserve(importDownloadsMax / 4),
		creating:   limit.NewSemaphore(c.Env, math.MaxInt64),
		documents:  c.Documents, rates: c.Rates, bucketsMax: c.BucketsMax, quotas: c.Quotas, offline: c.Offline,
		audit: c.Audit, tracer: c.Tracer, outbound: c.Outbound, lifecycleDay: c.LifecycleDay,
		zipIndexes:    limit.NewSemaphore(c.Env, zipNodeIndexBytesMax),
		zipGuests:     limit.NewSemaphore(c.Env, math.MaxInt64),
		zipPrefetches: limit.NewSemaphore(c.Env, zipNodePrefetchBytesMax),
	}
	if h.ready == nil {
		h.ready = func() error { return nil }
	}
	if h.encrypted == nil {
		h.encrypted = func() bool { return false }
	}
	return h
}

// request holds the state of one S3 request while it is served. It is owned by the task that serves it.
type request struct {
	h     *Handler
	http  *http.Request
	w     http.ResponseWriter
	ctx   context.Context
	id    string
	start time.Duration

	objects    Objects             // has the request's consistency level once the request is authorized
	authorizer Authorizer          // the node's buckets, or offline
	keys       signer.KeyStore     // the node's access keys, or offline
	offline    *bucket.OfflineRead // nil unless the node is cut off, and serves the request from its own copy

	timing      *timing.Record        // nil without a tracer
	timedWriter timing.ResponseWriter // the writer below w

	path    string // escaped path, as in the request line
	query   string // raw query, without '?'
	params  queryParams
	headers http.Header // request headers, plus those that a presigned URL carries as parameters
	hoisted bool        // some of headers came from the query

	bucketName string
	key        object.Key
	version    string // requested object version; empty for the current version
	at         resourceLevel
	op         *operation // nil before routing
	opID       opID
	opName     string // also set for unimplemented operations

	verified        auth.Verified
	signer          identity.Signer  // the row that the request names, whether or not its signature is valid
	caller          *identity.Caller // nil if the request is anonymous or not authenticated yet
	bucket          bucket.Bucket
	policyTags      *lazyTags   // object tags that authorization was based on
	uploadHeaders   http.Header // see policy.Request.UploadHeaders
	requiredActions atomic.Pointer[requiredAction]
	interrupter     signer.Interrupter

	ssec, sourceSSEC *ssec.Key // SSE-C keys of the object and of the copy source

	write object.WriteOptions // the condition and the object lock that the request specifies

	guest guestUpload

	headerGrants []aclGrant // the ACL entries in x-amz-grant-* headers

	modified int64 // explicit modification date in Unix seconds, or 0

	wrapsErrors     bool // errors have the ErrorResponse form of STS and S3 Control
	encryptedAtRest bool // the response reports server-side encryption

	running          bool // all checks have passed and the operation has started
	status           int  // 0 until the response header is sent
	keepAliveStarted bool // status 200 and the XML declaration were sent before the result was known
	sent             int64
	form             *postForm        // PostObject only
	body             *verifyingReader // nil unless the request's body is read
	// received holds the memory reservation of a request body that was read into memory, or is nil.
	received     *intake.BodyReader
	errorCode    string // S3 error code of the response, if any
	releaseQuota func() // releases the request's quota reservation; nil if there is none

	stsResponse  *sts.Response // nil unless the request is for STS
	storedPolicy string        // policy stored by PutBucketPolicy, for the audit log
}

// errAborted indicates that the response could not be completed after its header was sent.
var errAborted = errors.New("the response was truncated")

// ServeHTTP handles one S3 request. It panics with http.ErrAbortHandler if it cannot complete a response.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) { h.ServeSubrequest(w, r, nil) }

// ServeSubrequest is like ServeHTTP for a request that another endpoint makes on behalf of its client. If offline is
// not nil, that client's request was admitted as an offline read, and so is r.
func (h *Handler) ServeSubrequest(w http.ResponseWriter, r *http.Request, offline *bucket.OfflineRead) {
	c := &request{h: h, ctx: limit.ContextForRequest(r), id: h.NewRequestID(), start: h.env.Now(), opName: "Unknown",
		objects: h.objects, authorizer: h.buckets, keys: h.keys}
	c.timing = h.tracer.StartRequest()
	c.ctx, c.timedWriter = timing.With(c.ctx, c.timing), timing.ResponseWriter{ResponseWriter: w, Record: c.timing}
	c.w, c.http = h.rates.Throttle(&c.timedWriter, r, &c.ctx)
	c.path, c.query = intake.RawPathAndQuery(r)
	header := w.Header()
	header["X-Amz-Request-Id"] = []string{c.id}
	header["X-Amz-Id-2"] = []string{h.host}
	header["Server"] = []string{"granary"}
	err := rt.Guard(h.env, "s3 request", func() error { return c.serve(offline) })
	if errors.Is(err, bucket.ErrWriteLocked) {
		if changed := h.buckets.ConfirmExists(c.ctx, c.bucket); changed != nil {
			err = changed
		}
	}
	if err != nil {
		err = c.sendError(err)
	}
	c.recordRequest()
	if c.received != nil {
		c.received.Release()
	}
	if errors.Is(err, errAborted) {
		panic(http.ErrAbortHandler)
	}
}

// serve runs the steps of a request in the order given in the package documentation.
func (c *request) serve(offline *bucket.OfflineRead) error {
	if err := c.h.ready(); err != nil {
		f := wrapError("ServiceUnavailable", toSentence(err.Error()), err)
		f.retryAfter = 5
		return f
	}
	if err := c.parseTarget(); err != nil {
		return err
	}
	c.beginOfflineRead(offline)
	preflight := c.http.Method == http.MethodOptions
	if !preflight {
		c.setCORSHeaders()
	}
	if err := c.h.rates.AdmitByAddress(c.ctx); err != nil {
		return err
	}
	if preflight {
		return c.handlePreflight()
	}
	if c.at == atService && c.http.Method == http.MethodPost {
		return c.serveSTS()
	}
	if err := c.passChecks((*request).rejectS3Control, (*request).selectOperation, (*request).checkHeadersAndParams,
		(*request).authenticate, (*request).applyClientRateLimit, (*request).readGrantHeaders,
		(*request).chooseGuestKeys); err != nil {
		return err
	}
	if c.isAnonymous() { // before authorization, which may read the object's tags or ACL
		client := limit.ClientFrom(c.ctx)
		if !c.h.unsigned.TryAcquireShare(client, 1) {
			return errTooManyAnonymous()
		}
		defer c.h.unsigned.Release(client, 1)
	}
	if err := c.passChecks((*request).authorizeBucket, (*request).readSSECKeys, (*request).checkServerSideEncryption,
		(*request).applyWriteCondition, (*request).readModifiedDate); err != nil {
		return err
	}
	c.running = true
	return c.run()
}

// passChecks runs the checks in order, and returns the first error.
func (c *request) passChecks(checks ...func(*request) error) error {
	for _, check := range checks {
		if err := check(c); err != nil {
			return err
		}
	}
	return nil
}

// run executes the operation, and cancels it if the request's access is revoked.
func (c *request) run() error {
	outer := c.ctx
	defer func() { c.ctx = outer }()
	defer c.releaseQuotaReservation()
	return c.authorizer.RunRevocable(outer, bucket.RequestAuthorization{Caller: c.caller,
		Bucket: c.bucket, Writes: c.op.writes, Allowed: c.stillAllowed,
		Abort: c.interrupter.AbortFunc(c.w, c.http, c.op.writes)},
		func(ctx context.Context) error {
			c.ctx = ctx
			return c.runOperation()
		})
}

// runOperation calls the handler of the operation.
func (c *request) runOperation() error {
	if from := c.importSourceClient(&c.bucket); from != nil {
		return c.runWithImportFallback(from)
	}
	return c.op.run(c)
}

// NewRequestID returns a random request ID of 16 hexadecimal digits.
func (h *Handler) NewRequestID() string {
	const digits = "0123456789ABCDEF"
	var b [16]byte
	n := h.ids.Uint64()
	for i := range b {
		b[i] = digits[n>>(60-4*i)&15]
	}
	return string(b[:])
}

// recordRequest updates the request metrics, and reports the request to the tracer and the audit log.
func (c *request) recordRequest() {
	env, entry := c.h.env, c.auditEntry()
	c.h.tracer.FinishRequest(c.timing, &entry)
	if c.h.audit != nil {
		c.h.audit(entry)
	}
	env.Count("s3_requests_total", 1, "operation", c.opName, "status", strconv.Itoa(c.status))
	env.Observe("s3_request_seconds", (env.Now() - c.start).Seconds(), "operation", c.opName)
	if c.sent > 0 {
		env.Count("s3_sent_bytes_total", float64(c.sent), "operation", c.opName)
	}
	if c.body != nil && c.body.read > 0 {
		env.Count("s3_received_bytes_total", float64(c.body.read), "operation", c.opName)
	}
}

// auditEntry returns the audit log entry for the request.
func (c *request) auditEntry() audit.Entry {
	e := audit.Entry{API: "s3", From: c.http.RemoteAddr, Operation: c.opName,
		Bucket: c.bucketName, Object: string(cmp.Or(c.guest.storedKey, c.key)),
		Source: c.headers.Get("X-Amz-Copy-Source"), Status: c.status, Error: c.errorCode, Sent: c.sent, RequestID: c.id}
	e.Version, e.Bypass, e.Policy = c.params.get("versionId"), c.requestsGovernanceBypass(), c.storedPolicy
	e.SetAccessKey(c.verified.Key, c.authRequest())
	signer.Describe(&e, &c.signer)
	if r := c.stsResponse; r != nil {
		if e.Subject = r.Subject; r.Issued != "" {
			e.Key, e.Verified, e.Session, e.SessionName = string(r.Key), true, string(r.Issued), r.SessionName
		}
	}
	if c.body != nil {
		e.Received = c.body.read
	}
	return e
}

// bufferPool is a free list of byte slices. It is safe for concurrent use.
type bufferPool struct {
	lock rt.Locker
	list [][]byte
}

// get returns an empty slice with a capacity of at least bufferSize.
func (f *bufferPool) get() []byte {
	f.lock.Lock()
	defer f.lock.Unlock()
	if n := len(f.list); n > 0 {
		b := f.list[n-1]
		f.list[n-1] = nil
		f.list = f.list[:n-1]
		return b
	}
	return make([]byte, 0, bufferSize)
}

// put returns a slice to the pool, unless the slice is too small or too large or the pool is full.
func (f *bufferPool) put(b []byte) {
	if cap(b) < bufferSize || cap(b) > pooledBufferSizeMax {
		return
	}
	f.lock.Lock()
	defer f.lock.Unlock()
	if len(f.list) < pooledBuffersMax {
		f.list = append(f.list, b[:0])
	}
}

// toSentence capitalizes an error text and appends a period.
func toSentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:] + "."
}
