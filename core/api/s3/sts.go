package s3

import (
	"errors"
	"net/http"
	"strings"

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
func (exc *exchange) serveSTS() error {
	exc.wrapsErrors = true
	form, err := exc.r.ReadRawBody(sts.FormMax + 1)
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
		exc.r.Signature = v
		if who != nil {
			exc.r.Signer = identity.Signer{Key: who.Key, Session: who.Session}
		}
		if err = exc.applyClientRateLimit(who); err == nil && who == nil {
			release, err = exc.admitAnonymous()
		}
		return err
	}
	describe := func() policy.Request {
		return exc.r.DescribeForPolicy(policy.DescribeConnection(exc.r.HTTP, exc.r.Env.Wall()))
	}

	result, err := exc.h.sts.Handle(exc.r.Context, &sts.Request{
		Request:  exc.r.SignedParts(),
		Form:     form,
		ID:       exc.r.ID,
		Admit:    admit,
		Describe: describe,
	})
	exc.stsResponse = &result
	if result.Action != "" {
		exc.r.OpName = result.Action
	}

	if e, ok := errors.AsType[*sts.Error](err); ok {
		return &s3err.Error{Code: &s3err.Code{Name: e.Code, Status: e.Status(), Message: e.Message}}
	} else if err != nil {
		return s3err.HideLookupFailure(err)
	}

	exc.w.SetHeader("Cache-Control", "no-store")
	return exc.w.SendXML(http.StatusOK, &s3xml.Writer{Buf: append([]byte(s3xml.Declaration), result.Body...)})
}

// isForS3Control reports whether the request addresses the S3 Control API.
func (exc *exchange) isForS3Control() bool {
	return exc.r.Headers["X-Amz-Account-Id"] != nil && strings.HasPrefix(exc.r.Path, "/v20180820/")
}

// rejectS3Control rejects a request for the S3 Control API. Terraform's AWS provider manages bucket tags with
// that API if it knows the account ID, and falls back to the S3 operations after MethodNotAllowed.
func (exc *exchange) rejectS3Control() error {
	exc.wrapsErrors = true
	return s3err.New("MethodNotAllowed", "The S3 Control API is not supported: use the operations of S3.")
}

// writeErrorResponse builds an error document in the form of STS and S3 Control, whose clients cannot read
// that of S3.
func (exc *exchange) writeErrorResponse(d *s3xml.Writer, f *s3err.Error) {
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
	d.WriteText("RequestId", exc.r.ID)
	d.Close("ErrorResponse")
}
