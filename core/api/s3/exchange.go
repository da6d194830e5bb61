package s3

import (
	"net/http"
	"strconv"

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

	timedWriter timing.ResponseWriter // the writer below w
	running     bool                  // all checks have passed and the operation has started
	wrapsErrors bool                  // errors have the ErrorResponse form of STS and S3 Control
	stsResponse *sts.Response         // nil unless the request is for STS
}

// newExchange starts the timing and throttling of a request, and sets the headers that every response has.
func (h *Handler) newExchange(out http.ResponseWriter, in *http.Request) *exchange {
	c := &h.config
	r := &request.Request{Env: c.Env, Domains: c.Domain, Documents: c.Documents, Context: limit.ContextForRequest(in),
		ID: h.NewRequestID(), Start: c.Env.Now(), Timing: c.Tracer.StartRequest(), OpName: "Unknown"}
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
func (x *exchange) serve(offline *bucket.OfflineRead) error {
	if err := x.h.config.Ready(); err != nil {
		f := s3err.Wrap("ServiceUnavailable", s3err.Sentence(err.Error()), err)
		f.RetryAfter = 5
		return f
	}
	if err := x.r.ParseTarget(); err != nil {
		return err
	}

	x.beginOfflineRead(offline)
	preflight := x.r.HTTP.Method == http.MethodOptions
	if !preflight {
		x.setCORSHeaders()
	}
	if err := x.h.config.Rates.AdmitByAddress(x.r.Context); err != nil {
		return err
	}

	switch {
	case preflight:
		return x.handlePreflight()
	case x.r.Level == operation.AtService && x.r.HTTP.Method == http.MethodPost:
		return x.serveSTS()
	case x.isForS3Control():
		return x.rejectS3Control()
	}
	return x.serveOperation()
}

// serveOperation routes, authenticates, authorizes and runs an S3 operation.
func (x *exchange) serveOperation() error {
	if err := x.r.SelectOperation(); err != nil {
		return err
	}
	if err := x.r.CheckHeadersAndParams(); err != nil {
		return err
	}

	who, err := x.h.gate.Authenticate(x.r)
	if err != nil {
		return err
	}
	if err := x.applyClientRateLimit(who); err != nil {
		return err
	}
	if err := x.r.ParseGrantHeaders(); err != nil {
		return err
	}

	// Anonymous requests are limited before authorization, which may read the object's tags or ACL.
	if x.r.IsAnonymous() {
		release, err := x.admitAnonymous()
		if err != nil {
			return err
		}
		defer release()
	}
	if x.a, err = x.h.gate.Authorize(x.w, x.r, who); err != nil {
		return err
	}
	if err := x.applyOptions(); err != nil {
		return err
	}

	x.running = true
	return x.a.Run()
}

// applyClientRateLimit counts the request against its principal's rate limit, and attaches the client's
// identity to the context so that shared resources are divided fairly.
func (x *exchange) applyClientRateLimit(who *identity.Caller) (err error) {
	x.r.Context, err = x.h.config.Rates.AdmitByCredential(x.r.Context, signer.RateCredential(&x.r.Signature, who))
	return err
}

// admitAnonymous counts an anonymous request against Config.UnsignedMax until release is called.
func (x *exchange) admitAnonymous() (release func(), err error) {
	client := limit.ClientFrom(x.r.Context)
	if !x.h.unsigned.TryAcquireShare(client, 1) {
		return nil, s3err.New("SlowDown", "Too many anonymous requests are in progress: retry the request.")
	}
	return func() { x.h.unsigned.Release(client, 1) }, nil
}

// bucket returns the request's bucket, which is empty unless the request was authorized.
func (x *exchange) bucket() *bucket.Bucket {
	if x.a == nil {
		return &bucket.Bucket{}
	}
	return &x.a.Bucket
}

// recordRequest updates the request metrics, and reports the request to the tracer and the audit log.
func (x *exchange) recordRequest() {
	entry := x.w.AuditEntry()
	if r := x.stsResponse; r != nil {
		if entry.Subject = r.Subject; r.Issued != "" {
			entry.Key, entry.Verified = string(r.Key), true
			entry.Session, entry.SessionName = string(r.Issued), r.SessionName
		}
	}

	x.h.config.Tracer.FinishRequest(x.r.Timing, &entry)
	if x.h.config.Audit != nil {
		x.h.config.Audit(entry)
	}

	env, name := x.r.Env, x.r.OpName
	env.Count("s3_requests_total", 1, "operation", name, "status", strconv.Itoa(x.w.Status))
	env.Observe("s3_request_seconds", (env.Now() - x.r.Start).Seconds(), "operation", name)
	if x.w.Sent > 0 {
		env.Count("s3_sent_bytes_total", float64(x.w.Sent), "operation", name)
	}
	if received := x.r.BytesReceived(); received > 0 {
		env.Count("s3_received_bytes_total", float64(received), "operation", name)
	}
}
