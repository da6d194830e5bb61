package s3

import (
	"net/http"
	"strconv"
	"time"

	"granary/core/api/intake"
	"granary/core/api/internal/signer"
	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/sts"
	"granary/core/lib/limit"
	"granary/core/lib/timing"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// exchange takes one request through the steps before and after its handler, which never sees the exchange.
type exchange struct {
	h *Handler
	w *response.Writer
	r *request.Request
	a *access.Authorization // nil until the request is authorized

	timedWriter   timing.ResponseWriter // the writer below w
	authenticated bool                  // the request has a valid signature
	running       bool                  // all checks have passed and the operation has started
	wrapsErrors   bool                  // errors have the ErrorResponse form of STS and S3 Control
	isProbe       bool                  // a health check was answered, which metrics and logs omit
	stsResponse   *sts.Response         // nil unless the request is for STS
}

// newExchange starts the timing and throttling of a request, and sets the headers that every response has.
func (h *Handler) newExchange(out http.ResponseWriter, in *http.Request) *exchange {
	c := &h.config
	r := &request.Request{
		Env:       c.Env,
		Domains:   c.Domain,
		Documents: c.Documents,
		Context:   limit.ContextForRequest(in),
		ID:        h.NewRequestID(),
		Start:     c.Env.Now(),
		Timing:    c.Tracer.StartRequest(),
		OpName:    "Unknown",
		Hashes:    h.hashes,
	}
	r.Context = timing.With(r.Context, r.Timing)
	r.Path, r.Query = intake.RawPathAndQuery(in)

	header := out.Header()
	header["X-Amz-Request-Id"] = []string{r.ID}
	header["X-Amz-Id-2"] = []string{h.host}
	header["Server"] = []string{"granary"}

	// The throttle gets the address of the context, because authentication adds the client's credential to it.
	x := &exchange{h: h, r: r, timedWriter: timing.ResponseWriter{ResponseWriter: out, Record: r.Timing}}
	out, r.HTTP = c.Rates.Throttle(&x.timedWriter, in, &r.Context)
	x.w = response.NewWriter(&h.responses, out, r)
	return x
}

// serve runs the steps of a request in the order given in the package documentation.
func (exc *exchange) serve(offline *bucket.OfflineRead) error {
	if err := exc.h.config.Ready(); err != nil {
		f := s3err.Wrap("ServiceUnavailable", s3err.Sentence(err.Error()), err)
		f.RetryAfter = 5
		return f
	}
	if err := exc.r.ParseTarget(); err != nil {
		return err
	}

	exc.beginOfflineRead(offline)
	preflight := exc.r.HTTP.Method == http.MethodOptions
	if !preflight {
		exc.setCORSHeaders()
	}
	ctx, err := exc.h.config.Rates.AdmitByAddress(exc.r.Context)
	if err != nil {
		return err
	}
	exc.r.Context = ctx

	switch {
	case preflight:
		return exc.handlePreflight()
	case exc.r.Level == operation.AtService && exc.r.HTTP.Method == http.MethodPost:
		return exc.serveSTS()
	case exc.isForS3Control():
		return exc.rejectS3Control()
	}
	return exc.serveOperation()
}

// serveOperation routes, authenticates, authorizes and runs an S3 operation.
func (exc *exchange) serveOperation() error {
	if err := exc.r.SelectOperation(); err != nil {
		return err
	}
	if err := exc.r.CheckHeadersAndParams(); err != nil {
		return err
	}

	who, err := exc.h.gate.Authenticate(exc.r)
	if err != nil {
		return err
	}
	exc.authenticated = who != nil
	exc.announcePause(who)
	if exc.r.Offline != nil { // without a lease, the caller cannot be resolved again
		err = exc.applyClientRateLimit(who)
	} else {
		c := &exc.h.config
		exc.r.Context, who, err = signer.AdmitCaller(exc.r.Context, c.Env, c.Rates, c.Keys, &exc.r.Signature, who)
	}
	if err != nil {
		return err
	}
	if err := exc.r.ParseGrantHeaders(); err != nil {
		return err
	}

	// Anonymous requests are limited before authorization, which may read the object's tags or ACL.
	if exc.r.IsAnonymous() {
		release, err := exc.admitAnonymous()
		if err != nil {
			return err
		}
		defer release()
	}
	if exc.a, err = exc.h.gate.Authorize(exc.w, exc.r, who); err != nil {
		return err
	}
	if err := exc.applyOptions(); err != nil {
		return err
	}

	exc.running = true
	return exc.a.Run()
}

// announcePause tells the holder of an access key that it is about to pause. The response is the only way to reach a
// person who does not open the console.
func (exc *exchange) announcePause(who *identity.Caller) {
	canPause := who != nil && who.Key.Share == nil && !who.PausesAt.IsZero()
	if canPause && who.PausesAt.Sub(exc.r.Env.Wall()) <= identity.PauseNotice {
		exc.w.SetHeader("X-Granary-Sign-In-By", who.PausesAt.Format(time.RFC3339))
	}
}

// applyClientRateLimit counts the request against its principal's rate limit, and attaches the client's
// identity to the context so that shared resources are divided fairly.
func (exc *exchange) applyClientRateLimit(who *identity.Caller) (err error) {
	exc.r.Context, err = exc.h.config.Rates.AdmitByCredential(exc.r.Context,
		signer.RateCredential(&exc.r.Signature, who))
	return err
}

// admitAnonymous counts an anonymous request against unsignedMax until release is called.
func (exc *exchange) admitAnonymous() (release func(), err error) {
	client := limit.ClientFrom(exc.r.Context)
	if !exc.h.unsigned.TryAcquireShare(client, 1) {
		return nil, s3err.New("SlowDown", "Too many anonymous requests are in progress: retry the request.")
	}
	return func() { exc.h.unsigned.Release(client, 1) }, nil
}

// bucket returns the request's bucket, which is empty unless the request was authorized.
func (exc *exchange) bucket() *bucket.Bucket {
	if exc.a == nil {
		return &bucket.Bucket{}
	}
	return &exc.a.Bucket
}

// recordRequest updates the request metrics, and reports the request to the tracer and the audit log.
func (exc *exchange) recordRequest() {
	entry := exc.w.AuditEntry()
	if r := exc.stsResponse; r != nil {
		entry.Subject = r.Subject
		if r.Issued != "" {
			entry.Key, entry.Verified = string(r.Key), true
			entry.Session, entry.SessionName = string(r.Issued), r.SessionName
		}
	}

	exc.h.config.Tracer.FinishRequest(exc.r.Timing, &entry)
	if exc.h.config.Audit != nil {
		exc.h.config.Audit(entry)
	}

	env, name := exc.r.Env, exc.r.OpName
	env.Count("s3_requests_total", 1, "operation", name, "status", strconv.Itoa(exc.w.Status))
	env.Observe("s3_request_seconds", (env.Now() - exc.r.Start).Seconds(), "operation", name)
	if exc.w.Sent > 0 {
		env.Count("s3_sent_bytes_total", float64(exc.w.Sent), "operation", name)
	}
	if received := exc.r.BytesReceived(); received > 0 {
		env.Count("s3_received_bytes_total", float64(received), "operation", name)
	}
}
