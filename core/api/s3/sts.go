package s3

import (
	"crypto/sha256"
	"io"
	"net/http"
	"slices"
	"strings"

	"granary/core/api/internal/signer"
	"granary/core/s3/auth"
)

// This file serves the requests for two other AWS services, which SDKs send to the S3 endpoint when
// AWS_ENDPOINT_URL is set: the Security Token Service (STS) and S3 Control.

const (
	stsNamespace = "https://sts.amazonaws.com/doc/2011-06-15/"
	// accountID is the AWS account of all access keys.
	accountID = "000000000000"
	// stsBodyMax limits the form in the body of an STS request, in bytes.
	stsBodyMax = 64 << 10
)

// The error codes of STS that S3 does not have.
var (
	stsInvalidAction = s3ErrorCode{"InvalidAction", 400, "The only supported STS action is GetCallerIdentity. " +
		"There are no roles or temporary credentials: use an access key."}
	stsValidationError = s3ErrorCode{"ValidationError", 400, "A parameter is malformed or repeated."}
	stsInvalidKey      = s3ErrorCode{"InvalidClientTokenId", 403, "The access key is not valid."}
	stsUnsigned        = s3ErrorCode{"MissingAuthenticationToken", 403, "The request must be signed."}
)

// serveSTS handles a POST to the service, which S3 does not define and STS uses for all actions. The only
// supported action is GetCallerIdentity, with which tools such as Terraform check their credentials.
//
// Source: "GetCallerIdentity" in the STS API reference.
func (c *request) serveSTS() error {
	c.wrapsErrors = true
	c.received = c.h.documents.NewBodyReader(c.ctx, c.rawBody())
	form, err := io.ReadAll(io.LimitReader(c.received, stsBodyMax+1))
	if err != nil {
		return bodyReadError(err)
	}
	action, err := c.parseSTSAction(form)
	if err != nil {
		return err
	}
	if action != "GetCallerIdentity" {
		return &apiError{s3ErrorCode: &stsInvalidAction}
	}
	c.opName = action
	if err := c.authenticateSTS(form); err != nil {
		return err
	}
	if err := c.applyClientRateLimit(); err != nil {
		return err
	}
	d := xmlWriter{b: []byte(xmlDeclaration + `<GetCallerIdentityResponse xmlns="` + stsNamespace + `">`)}
	d.open("GetCallerIdentityResult")
	d.writeText("Arn", "arn:aws:iam::"+accountID+":user/"+string(c.accessKey.ID))
	d.writeText("UserId", string(c.accessKey.ID))
	d.writeText("Account", accountID)
	d.close("GetCallerIdentityResult")
	d.open("ResponseMetadata")
	d.writeText("RequestId", c.id)
	d.close("ResponseMetadata")
	d.close("GetCallerIdentityResponse")
	return c.sendXML(http.StatusOK, &d)
}

// parseSTSAction returns the Action parameter, which clients send either in the form or in the query.
func (c *request) parseSTSAction(form []byte) (string, error) {
	if len(form) > stsBodyMax {
		return "", &apiError{s3ErrorCode: &stsValidationError, message: "The request body is too large."}
	}
	params, err := parseParams(string(form))
	if err != nil {
		return "", &apiError{s3ErrorCode: &stsValidationError, cause: err}
	}
	params = append(params, c.params...)
	for i, p := range params {
		if slices.ContainsFunc(params[:i], func(q queryParam) bool { return q.name == p.name }) {
			return "", &apiError{s3ErrorCode: &stsValidationError}
		}
	}
	return params.get("Action"), nil
}

// authenticateSTS verifies the signature of an STS request. It accepts any region, because STS is a global
// service for which clients choose the region independently of that of S3.
func (c *request) authenticateSTS(form []byte) (err error) {
	r := c.authRequest()
	r.PayloadHash = auth.PayloadHash(auth.Hashed, sha256.Sum256(form))
	verifier := auth.Verifier{AnyRegion: true, Service: "sts"}
	c.verified, err = verifier.Verify(&r, c.h.env.Wall(), signer.SecretLookup(c.ctx, c.h.buckets, &c.accessKey))
	if err == nil {
		if c.isAnonymous() {
			return &apiError{s3ErrorCode: &stsUnsigned}
		}
		return nil
	}
	f := toAPIError(err, false)
	if f.status >= 500 {
		f.message = "" // the key lookup failed; do not reveal the cause to an unauthenticated client
	} else if f.name == "InvalidAccessKeyId" || f.name == "InvalidToken" {
		f.s3ErrorCode = &stsInvalidKey
	}
	return f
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
	d.b = append(d.b, xmlDeclaration+`<ErrorResponse xmlns="`+stsNamespace+`">`...)
	d.open("Error")
	d.writeText("Type", fault)
	d.writeText("Code", f.name)
	d.writeText("Message", f.clientMessage())
	d.close("Error")
	d.writeText("RequestId", c.id)
	d.close("ErrorResponse")
}
