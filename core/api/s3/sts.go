package s3

import (
	"errors"
	"net/http"
	"strings"

	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/api/sts"
	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// This file serves the requests for two other AWS services, which SDKs send to the S3 endpoint when
// AWS_ENDPOINT_URL is set: the Security Token Service (STS) and S3 Control.

// serveSTS handles a POST to the service, which S3 does not define and STS uses for all actions.
func (x *exchange) serveSTS() error {
	x.wrapsErrors = true
	form, err := x.r.ReadRawBody(sts.FormMax + 1)
	if err != nil {
		return s3err.FromBodyRead(err)
	}

	// The service verifies the signature itself, and then calls admit for the limits that apply to S3 requests.
	var release func()
	defer func() {
		if release != nil {
			release()
		}
	}()
	admit := func(who *identity.Caller, v auth.Verified) (err error) {
		if x.r.Signature = v; who != nil {
			x.r.Signer = identity.Signer{Key: who.Key, Session: who.Session}
		}
		if err = x.applyClientRateLimit(who); err == nil && who == nil {
			release, err = x.admitAnonymous()
		}
		return err
	}
	describe := func() policy.Request {
		return x.r.DescribeForPolicy(policy.Request{Peer: request.ClientAddr(x.r.HTTP), TLS: x.r.HTTP.TLS != nil,
			Time: x.r.Env.Wall(), Header: x.r.HTTP.Header})
	}

	result, err := x.h.sts.Handle(x.r.Context, &sts.Request{Request: x.r.SignedParts(), Form: form, ID: x.r.ID,
		Admit: admit, Describe: describe})
	if x.stsResponse = &result; result.Action != "" {
		x.r.OpName = result.Action
	}

	if e, ok := errors.AsType[*sts.Error](err); ok {
		return &s3err.Error{Code: &s3err.Code{Name: e.Code, Status: e.Status(), Message: e.Message}}
	} else if err != nil {
		return s3err.HideLookupFailure(err)
	}

	x.w.SetHeader("Cache-Control", "no-store")
	return x.w.SendXML(http.StatusOK, &s3xml.Writer{Buf: append([]byte(s3xml.Declaration), result.Body...)})
}

// isForS3Control reports whether the request addresses the S3 Control API.
func (x *exchange) isForS3Control() bool {
	return x.r.Headers["X-Amz-Account-Id"] != nil && strings.HasPrefix(x.r.Path, "/v20180820/")
}

// rejectS3Control rejects a request for the S3 Control API. Terraform's AWS provider manages bucket tags with
// that API if it knows the account ID, and falls back to the S3 operations after MethodNotAllowed.
func (x *exchange) rejectS3Control() error {
	x.wrapsErrors = true
	return s3err.New("MethodNotAllowed", "The S3 Control API is not supported: use the operations of S3.")
}

// writeErrorResponse builds an error document in the form of STS and S3 Control, whose clients cannot read
// that of S3.
func (x *exchange) writeErrorResponse(d *s3xml.Writer, f *s3err.Error) {
	fault := "Sender"
	if f.Status >= 500 {
		fault = "Receiver"
	}
	d.Buf = append(d.Buf, s3xml.Declaration+`<ErrorResponse xmlns="`+sts.Namespace+`">`...)
	d.Open("Error")
	d.WriteText("Type", fault)
	d.WriteText("Code", f.Name)
	d.WriteText("Message", f.ClientMessage())
	d.Close("Error")
	d.WriteText("RequestId", x.r.ID)
	d.Close("ErrorResponse")
}
