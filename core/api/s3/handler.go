package s3

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"granary/core/api/audit"
	"granary/core/api/intake"
	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/acl"
	"granary/core/api/s3/internal/backend"
	"granary/core/api/s3/internal/buckets"
	"granary/core/api/s3/internal/guestupload"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/multipart"
	"granary/core/api/s3/internal/objects"
	"granary/core/api/s3/internal/readthrough"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/zipdownload"
	"granary/core/api/sts"
	"granary/core/api/tracing"
	"granary/core/cluster/feature"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/s3/auth"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/object/changefeed"
)

// Config holds the dependencies and settings of a Handler. Env, Objects, Buckets, Keys and Region are required.
type Config struct {
	Env     rt.Env
	Objects backend.Objects
	Buckets Buckets
	Keys    Keys
	// Changes is required if any bucket is replicated.
	Changes *changefeed.Feed
	// Region is the region that the endpoint reports. Requests must name it or "auto", unless AnyRegion is set.
	Region    string
	AnyRegion bool
	// SigV2 selects the requests that may use Signature Version 2 instead of Version 4.
	SigV2 auth.SigV2Mode
	// Domain lists the base domains, without ports, for virtual-hosted-style requests: with "s3.example.org",
	// a request to b.s3.example.org addresses bucket b. If empty, only path-style requests are served.
	Domain []string
	// DefaultCORS applies to buckets that have no CORS rules.
	DefaultCORS cors.Rules
	// WebsiteURL is the URL of a bucket's static website, with BUCKET in place of the bucket name. It is
	// empty if website hosting is disabled.
	WebsiteURL string
	// Ready returns an error while requests cannot be served. Clients receive its text with status 503. If
	// nil, the handler is always ready.
	Ready func() error
	// CheckServing returns an error while load balancers should avoid the node, although Ready may succeed. Together
	// they answer MinIO's health checks. If nil, those paths have no special meaning.
	CheckServing func() error
	// OnClientTime, if not nil, receives the signing time of each authentic request that was not presigned.
	OnClientTime func(time.Time)
	// Encrypted reports whether all storage nodes encrypt data at rest. If nil, they are assumed not to.
	Encrypted func() bool
	// Features reports the features that the cluster has enabled. If nil, it has none.
	Features feature.Gates
	// Documents is the memory budget for XML documents, which may be shared with other endpoints. If nil, the
	// handler creates its own.
	Documents *intake.MemoryBudget
	// Cores is the number of cores that the node can use. With at least four, the hashes of a large upload run on
	// several.
	Cores int
	// Rates limits each client's request rate and bandwidth, and may be shared with other endpoints. If nil,
	// there are no limits.
	Rates *limit.ClientRateLimiter
	// BucketsMax is the maximum number of buckets that an access key may own; 0 means no limit.
	BucketsMax int
	// LifecycleDay is the length of a day in lifecycle rules, used for the x-amz-expiration header.
	LifecycleDay lifecycle.DayLength
	// Quotas checks writes against quotas. If nil, all writes are admitted.
	Quotas backend.Quotas
	// AdmitGuestBytes keeps the guests of share links from filling the store; see health.Monitor.AdmitGuestBytes. If
	// nil, only quotas limit them.
	AdmitGuestBytes func(ctx context.Context, arrived, expected int64) error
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

// unsignedMax limits concurrent anonymous requests. Further ones get SlowDown, which reserves capacity for signed
// requests.
const unsignedMax = 1024

// Handler serves the S3 API on one node.
type Handler struct {
	config    Config
	host      string // HostId in responses
	ids       *rand.Rand
	gate      *access.Gate
	sts       *sts.Service
	responses response.Config
	imports   *readthrough.Sources
	hashes    *request.HashPool
	unsigned  *limit.Semaphore // counts anonymous requests
	creating  *limit.Semaphore // see buckets.Handlers.Creating
	zipMemory *zipdownload.Memory
}

// New returns a Handler. It panics if a required field of the Config is not set.
func New(c Config) *Handler {
	if c.Env == nil || c.Objects == nil || c.Buckets == nil || c.Keys == nil || c.Region == "" {
		rt.Break("s3: Env, Objects, Buckets, Keys and Region must be set; region is %q", c.Region)
	}
	if c.Documents == nil {
		c.Documents = intake.NewMemoryBudget(c.Env)
	}
	if c.Ready == nil {
		c.Ready = func() error { return nil }
	}
	if c.Encrypted == nil {
		c.Encrypted = func() bool { return false }
	}
	if c.AdmitGuestBytes == nil {
		c.AdmitGuestBytes = func(context.Context, int64, int64) error { return nil }
	}

	h := &Handler{
		config:    c,
		host:      c.Env.Self().Short(),
		ids:       c.Env.Rand("s3 request id"),
		sts:       &sts.Service{Env: c.Env, Store: c.Keys, WebIdentity: c.WebIdentity},
		responses: response.Config{Buffers: c.Env.NewPool(), LifecycleDay: c.LifecycleDay},
		imports:   &readthrough.Sources{HTTP: c.Outbound},
		hashes:    request.NewHashPool(c.Env, c.Cores),
		unsigned:  limit.NewSemaphore(c.Env, unsignedMax),
		creating:  limit.NewSemaphore(c.Env, math.MaxInt64),
		zipMemory: zipdownload.NewMemory(c.Env),
	}

	verifier := &auth.Verifier{
		Region:    c.Region,
		AnyRegion: c.AnyRegion,
		Service:   "s3",
		V2:        c.SigV2,
	}
	h.gate = access.NewGate(access.Config{
		Buckets:      c.Buckets,
		Keys:         c.Keys,
		Objects:      c.Objects,
		Verifier:     verifier,
		Rates:        c.Rates,
		OnClientTime: c.OnClientTime,
		Routes:       h.collectRoutes(),
		Intercept:    objects.NewImportFallback(c.Env, h.imports, c.Buckets),
	})
	return h
}

// collectRoutes gives each subject its dependencies, and returns the routes of all.
func (h *Handler) collectRoutes() []access.Route {
	c := &h.config
	ingester := &ingest.Ingester{Buckets: c.Buckets, Quotas: c.Quotas, Imports: h.imports}
	return slices.Concat(
		(&buckets.Handlers{
			Buckets:    c.Buckets,
			Changes:    c.Changes,
			Region:     c.Region,
			AnyRegion:  c.AnyRegion,
			WebsiteURL: c.WebsiteURL,
			Encrypted:  c.Encrypted,
			BucketsMax: c.BucketsMax,
			Creating:   h.creating,
		}).Routes(),
		(&objects.Handlers{Region: c.Region, Ingester: ingester, Imports: h.imports, Audit: c.Audit}).Routes(),
		(&multipart.Handlers{Ingester: ingester}).Routes(),
		(&acl.Handlers{Buckets: c.Buckets}).Routes(),

		// These applications use S3, which does not know them. Their requests are signed and authorized like all
		// others, so they cannot be recognized any earlier.
		(&guestupload.Handlers{Ingester: ingester, Imports: h.imports, AdmitBytes: c.AdmitGuestBytes}).Routes(),
		(&zipdownload.Handlers{Memory: h.zipMemory, Imports: h.imports, Audit: c.Audit}).Routes(),
	)
}

// ServeHTTP handles one S3 request. It panics with http.ErrAbortHandler if it cannot complete a response.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.serve(w, r, (*exchange).serveClient)
}

// ServeSubrequest is like ServeHTTP for a request that another endpoint makes on behalf of its client. If offline is
// not nil, that client's request was admitted as an offline read, and so is r.
func (h *Handler) ServeSubrequest(w http.ResponseWriter, r *http.Request, offline *bucket.OfflineRead) {
	h.serve(w, r, func(x *exchange) error { return x.serve(offline) })
}

// serve calls run with a new exchange, sends any error that it returns, and records the request.
func (h *Handler) serve(w http.ResponseWriter, r *http.Request, run func(*exchange) error) {
	x := h.newExchange(w, r)
	err := rt.Guard(h.config.Env, "s3 request", func() error { return run(x) })

	// Writes are locked while a bucket is being deleted. If the deletion has finished, the client is told so. The
	// failure of that lookup must not be reported instead, because other replicas may have stored the write.
	if errors.Is(err, bucket.ErrWriteLocked) {
		changed := h.config.Buckets.ConfirmExists(x.r.Context, *x.bucket())
		if errors.Is(changed, bucket.ErrNoSuchBucket) {
			err = changed
		}
	}
	if err != nil {
		err = x.sendError(err)
	}
	if x.authenticated && !x.w.Interrupted() {
		intake.AllowSlowDrain(w)
	}

	if !x.isProbe {
		x.recordRequest()
	}
	x.r.Release()
	if errors.Is(err, response.ErrAborted) {
		panic(http.ErrAbortHandler)
	}
}

// NewRequestID returns a random request ID of 16 hexadecimal digits.
func (h *Handler) NewRequestID() string {
	return fmt.Sprintf("%016X", h.ids.Uint64())
}
