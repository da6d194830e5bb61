package s3

import (
	"errors"
	"io"
	"net/http"
	"strings"

	"granary/core/api/sts"
	"granary/core/lib/limit"
	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

// This file serves the requests for two other AWS services, which SDKs send to the S3 endpoint when
// AWS_ENDPOINT_URL is set: the Security Token Service (STS) and S3 Control.

// serveSTS handles a POST to the service, which S3 does not define and STS uses for all actions.
func (c *request) serveSTS() error {
	c.wrapsErrors = true
	c.received = c.h.documents.NewBodyReader(c.ctx, c.rawBody())
	form, err := io.ReadAll(io.LimitReader(c.received, sts.FormMax+1))
	if err != nil {
		return bodyReadError(err)
	}
	release := func() {}
	defer func() { release() }()
	admit := func(who *identity.Caller, v auth.Verified) (err error) {
		if c.caller, c.verified = who, v; who != nil {
			c.signer = identity.Signer{Key: who.Key, Session: who.Session}
		}
		if err = c.applyClientRateLimit(); err != nil || who != nil {
			return err
		}
		client := limit.ClientFrom(c.ctx)
		if !c.h.unsigned.TryAcquireShare(client, 1) {
			return errTooManyAnonymous()
		}
		release = func() { c.h.unsigned.Release(client, 1) }
		return nil
	}
	describe := func() policy.Request {
		return c.describeRequest(policy.Request{Peer: clientAddr(c.http), TLS: c.http.TLS != nil, Time: c.h.env.Wall(),
			Header: c.http.Header})
	}
	response, err := c.h.sts.Handle(c.ctx, &sts.Request{Request: c.authRequest(), Form: form, ID: c.id, Admit: admit,
		Describe: describe})
	if c.stsResponse = &response; response.Action != "" {
		c.opName = response.Action
	}
	if e, ok := errors.AsType[*sts.Error](err); ok {
		return &apiError{s3ErrorCode: &s3ErrorCode{e.Code, e.Status(), e.Message}}
	} else if err != nil {
		return hideLookupFailure(err)
	}
	c.setHeader("Cache-Control", "no-store")
	return c.sendXML(http.StatusOK, &xmlWriter{b: append([]byte(xmlDeclaration), response.Body...)})
}

// rejectS3Control rejects a request for the S3 Control API. Terraform's AWS provider manages bucket tags with
// that API if it knows the account ID, and falls back to the S3 operations after MethodNotAllowed.
func (c *request) rejectS3Control() error {
	if c.headers["X-Amz-Account-Id"] == nil || !strings.HasPrefix(c.path, "/v20180820/") {
		return nil
	}
	c.wrapsErrors = true
	return newError("MethodNotAllowed", "The S3 Control API is not supported: use the operations of S3.")
}

// writeErrorResponse builds an error document in the form of STS and S3 Control, whose clients cannot read
// that of S3.
func (c *request) writeErrorResponse(d *xmlWriter, f *apiError) {
	fault := "Sender"
	if f.status >= 500 {
		fault = "Receiver"
	}
	d.b = append(d.b, xmlDeclaration+`<ErrorResponse xmlns="`+sts.Namespace+`">`...)
	d.open("Error")
	d.writeText("Type", fault)
	d.writeText("Code", f.name)
	d.writeText("Message", f.clientMessage())
	d.close("Error")
	d.writeText("RequestId", c.id)
	d.close("ErrorResponse")
}
