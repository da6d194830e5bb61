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
	"granary/core/api/signer"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/s3/ssec"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// Config has the parts of a Handler. Env, Objects, Buckets and Region must be set.
type Config struct {
	Env     rt.Env
	Objects Objects
	Buckets Buckets
	// Region is the only region that signatures may name.
	Region string
	// SigV2 says which requests may be signed by Signature Version 2, besides Version 4.
	SigV2 auth.SigV2
	// Domain lists the roots of virtual-host style: with "s3.example.org", a request to b.s3.example.org is
	// about bucket b. Without ports. Empty means path style only.
	Domain []string
	// SiteURL is the URL of a bucket's web site, with BUCKET for its name; empty: none is served.
	SiteURL string
	// Ready returns why requests cannot be served yet, which is sent to clients with a 503. Nil: always
	// ready.
	Ready func() error
	// Encrypted reports whether all nodes that store data encrypt it. Nil: they do not.
	Encrypted func() bool
	// UnsignedMax is how many requests without a signature are served at once; 0 is 1024. Further ones get
	// SlowDown, so that signed requests have room.
	UnsignedMax int64
	// Documents is the memory for documents, which other endpoints may share; nil: one of its own.
	Documents *intake.Budget
	// Rates limits the requests and bytes of each client, which other endpoints may share; nil: nothing does.
	Rates *limit.Rates
	// BucketsMax is how many buckets a key may create; 0: any number.
	BucketsMax int
	// LifecycleDay is the day that lifecycle rules count in, for the header x-amz-expiration.
	LifecycleDay lifecycle.Day
	// Quotas admit what is stored; nil: everything is.
	Quotas Quotas
	// Audit takes an entry for each request; nil: nobody does.
	Audit audit.Sink
	// Outbound reaches the sources of imports. It must be set if a bucket has one.
	Outbound outbound.Client
}

// Handler is the S3 endpoint of one node.
type Handler struct {
	env       rt.Env
	objects   Objects
	buckets   Buckets
	region    string
	domain    []string
	siteURL   string
	host      string // HostId of answers
	ids       *rand.Rand
	verifier  auth.Verifier
	free      buffers
	unsigned  *limit.Semaphore
	downloads *limit.Semaphore // from the sources of imports
	creating  *limit.Semaphore // counts the buckets that each key is creating
	// These are as in Config.
	ready      func() error
	encrypted  func() bool
	documents  *intake.Budget
	rates      *limit.Rates
	bucketsMax int
	quotas     Quotas
	audit      audit.Sink
	outbound   outbound.Client

	lifecycleDay lifecycle.Day
}

// New returns a Handler. It panics if a required field is not set.
func New(c Config) *Handler {
	if c.Env == nil || c.Objects == nil || c.Buckets == nil || c.Region == "" {
		rt.Break("s3: Env, Objects, Buckets and Region must be set; region is %q", c.Region)
	}
	if c.Documents == nil {
		c.Documents = intake.NewBudget(c.Env)
	}
	h := &Handler{
		env: c.Env, objects: c.Objects, buckets: c.Buckets, region: c.Region, domain: c.Domain,
		siteURL: c.SiteURL,
		ready:   c.Ready, encrypted: c.Encrypted,
		host: c.Env.Self().Short(), ids: c.Env.Rand("s3 request id"),
		verifier:  auth.Verifier{Region: c.Region, Service: "s3", V2: c.SigV2, Lock: c.Env.NewLock()},
		free:      buffers{lock: c.Env.NewLock()},
		unsigned:  limit.NewSemaphore(c.Env, cmp.Or(c.UnsignedMax, 1024)),
		downloads: limit.NewSemaphore(c.Env, downloadsMax).Sparing(downloadsMax / 4),
		creating:  limit.NewSemaphore(c.Env, math.MaxInt64),
		documents: c.Documents, rates: c.Rates, bucketsMax: c.BucketsMax, quotas: c.Quotas,
		audit: c.Audit, outbound: c.Outbound, lifecycleDay: c.LifecycleDay,
	}
	if h.ready == nil {
		h.ready = func() error { return nil }
	}
	if h.encrypted == nil {
		h.encrypted = func() bool { return false }
	}
	return h
}

// call is one request in progress. It belongs to the request's task.
type call struct {
	h     *Handler
	http  *http.Request
	w     http.ResponseWriter
	ctx   context.Context
	id    string
	began time.Duration

	path   string // as on the request line, escaped
	query  string // likewise, without '?'
	params params
	fields http.Header // the headers, with those that a presigned URL carries as parameters

	bucketName string
	key        object.Key
	version    string // of the object; empty: the object as it is
	at         level
	op         *operation // nil before routing
	opID       opID
	opName     string // also of operations that are not implemented

	verified auth.Verified
	signer   bucket.Key
	bucket   bucket.Bucket
	judged   *judgedTags // of the object, when the request was allowed
	needs    atomic.Pointer[need]
	cutter   signer.Cutter

	ssec, sourceSSEC *ssec.Key // the customer's keys of the object and of a copy's source

	write object.WriteOptions // the condition and the object lock that the request specifies

	atRest bool // the nodes encrypt the object, and the answer says so

	running bool // all checks before the operation are passed
	status  int  // 0 until the head of the answer is sent
	assured bool // the head, and the beginning of a document, were sent before the result was known
	sent    int64
	form    *form    // PostObject only
	body    *content // nil unless the request's body is read
	// received is the body that was read as a document; nil: none was.
	received *intake.Document
	refusal  string // the code of the error that was answered
	admitted func() // ends what the quotas count for the request; nil: nothing

	storedPolicy string // the document that PutBucketPolicy has stored, for the audit log
}

// errAborted means that the answer could not be completed after its head was sent.
var errAborted = errors.New("the answer was cut off")

// ServeHTTP answers one request. It panics with http.ErrAbortHandler if it cannot complete an answer.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := &call{h: h, ctx: limit.Arrived(r), id: h.newID(), began: h.env.Now(), opName: "Unknown"}
	c.w, c.http = h.rates.Paced(w, r, &c.ctx)
	c.path, c.query = requestLine(r)
	header := w.Header()
	header["X-Amz-Request-Id"] = []string{c.id}
	header["X-Amz-Id-2"] = []string{h.host}
	header["Server"] = []string{"granary"}
	err := rt.Guard(h.env, "s3 request", c.serve)
	if errors.Is(err, bucket.ErrClosed) {
		if gone := h.buckets.Again(c.ctx, c.bucket); gone != nil {
			err = gone
		}
	}
	if err != nil {
		err = c.fail(err)
	}
	c.account()
	if c.received != nil {
		c.received.Release()
	}
	if errors.Is(err, errAborted) {
		panic(http.ErrAbortHandler)
	}
}

// serve runs the steps of a request, in the order of the package's contract.
func (c *call) serve() error {
	if err := c.h.ready(); err != nil {
		f := refuseCause("ServiceUnavailable", sentence(err.Error()), err)
		f.wait = 5
		return f
	}
	if err := c.route(); err != nil {
		return err
	}
	preflight := c.http.Method == http.MethodOptions
	if !preflight {
		c.crossOrigin()
	}
	if err := c.h.rates.Enter(c.ctx); err != nil {
		return err
	}
	if preflight {
		return c.preflight()
	}
	for _, gate := range [...]func(*call) error{
		(*call).choose, (*call).checkTables, (*call).authenticate, (*call).identify, (*call).enterBucket,
		(*call).readKeys, (*call).checkAtRest, (*call).writeCondition,
	} {
		if err := gate(c); err != nil {
			return err
		}
	}
	if c.anonymous() {
		client := limit.Of(c.ctx)
		if !c.h.unsigned.TryShare(client, 1) {
			return refuse("SlowDown", "Too many requests without a signature are under way: try again.")
		}
		defer c.h.unsigned.Release(client, 1)
	}
	c.running = true
	return c.run()
}

// run runs the operation, as long as it is allowed.
func (c *call) run() error {
	outer := c.ctx
	defer func() { c.ctx = outer }()
	defer c.written()
	return c.h.buckets.Run(outer, bucket.Use{Key: c.signer.ID, Secret: string(c.verified.Secret),
		Bucket: c.bucket, Writes: c.op.writes, Allowed: c.stillAllowed,
		Cut: c.cutter.Func(c.w, c.http, c.op.writes)},
		func(ctx context.Context) error {
			c.ctx = ctx
			if from := c.sourceOf(&c.bucket); from != nil {
				return c.readThrough(from)
			}
			return c.op.run(c)
		})
}

// newID returns a request id.
func (h *Handler) newID() string {
	const digits = "0123456789ABCDEF"
	var b [16]byte
	n := h.ids.Uint64()
	for i := range b {
		b[i] = digits[n>>(60-4*i)&15]
	}
	return string(b[:])
}

// account counts the request, and tells the audit of it.
func (c *call) account() {
	env := c.h.env
	if c.h.audit != nil {
		c.h.audit(c.entry())
	}
	env.Count("s3_requests_total", 1, "operation", c.opName, "status", strconv.Itoa(c.status))
	env.Observe("s3_request_seconds", (env.Now() - c.began).Seconds(), "operation", c.opName)
	if c.sent > 0 {
		env.Count("s3_sent_bytes_total", float64(c.sent), "operation", c.opName)
	}
	if c.body != nil && c.body.read > 0 {
		env.Count("s3_received_bytes_total", float64(c.body.read), "operation", c.opName)
	}
}

// entry is what the audit hears of the request.
func (c *call) entry() audit.Entry {
	e := audit.Entry{API: "s3", From: c.http.RemoteAddr, Operation: c.opName,
		Bucket: c.bucketName, Object: string(c.key), Source: c.fields.Get("X-Amz-Copy-Source"),
		Status: c.status, Error: c.refusal, Sent: c.sent}
	e.Version, e.Bypass, e.Policy = c.params.get("versionId"), c.asksToBypass(), c.storedPolicy
	e.SignedBy(c.verified.Key, c.signed())
	e.Key = cmp.Or(e.Key, string(c.signer.ID)) // that of a form
	if c.body != nil {
		e.Received = c.body.read
	}
	return e
}

// buffers is a free list of byte slices.
type buffers struct {
	lock rt.Locker
	list [][]byte
}

// take returns an empty slice with room for bufferSize bytes.
func (f *buffers) take() []byte {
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

// give returns a slice for the next request.
func (f *buffers) give(b []byte) {
	if cap(b) < bufferSize || cap(b) > bufferKept {
		return
	}
	f.lock.Lock()
	defer f.lock.Unlock()
	if len(f.list) < buffersKept {
		f.list = append(f.list, b[:0])
	}
}

// sentence formats an error's text as a sentence.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:] + "."
}
