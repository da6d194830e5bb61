package s3_test

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"granary/core/api/sts"
)

const callerIdentityForm = "Action=GetCallerIdentity&Version=2011-06-15"

// TestSTS sends requests that minio-go has signed for STS, without an x-amz-content-sha256 header.
func TestSTS(t *testing.T) {
	for _, c := range []struct {
		name, query, form, signedForm, key, secret, region string
		status                                             int
		code                                               string
	}{
		{
			name:   "form",
			form:   callerIdentityForm,
			key:    guestKey,
			secret: "guest-secret",
			region: "eu-west-3",
			status: 200,
		},
		{name: "query and no region", query: callerIdentityForm, key: guestKey, secret: "guest-secret", status: 200},
		{
			name:   "wrong secret",
			form:   callerIdentityForm,
			key:    guestKey,
			secret: "other",
			region: region,
			status: 403,
			code:   "SignatureDoesNotMatch",
		},
		{
			name:       "changed form",
			form:       callerIdentityForm,
			signedForm: "a=b",
			key:        guestKey,
			secret:     "guest-secret",
			region:     region,
			status:     403,
			code:       "SignatureDoesNotMatch",
		},
		{
			name:   "unknown key",
			form:   callerIdentityForm,
			key:    "GKNOBODY",
			secret: "other",
			region: region,
			status: 403,
			code:   "InvalidClientTokenId",
		},
		{name: "unsigned", form: callerIdentityForm, region: region, status: 403, code: "MissingAuthenticationToken"},
		{
			name:   "other action",
			form:   "Action=ListUsers",
			key:    guestKey,
			secret: "guest-secret",
			region: region,
			status: 400,
			code:   "InvalidAction",
		},
		{
			name:   "repeated",
			query:  "Action=x",
			form:   callerIdentityForm,
			key:    guestKey,
			secret: "guest-secret",
			region: region,
			status: 400,
			code:   "ValidationError",
		},
		{
			name:   "too large",
			form:   strings.Repeat("a", sts.FormMax+1),
			region: region,
			status: 400,
			code:   "ValidationError",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t)
			w.env.wall = time.Now() // the signer uses the system clock
			r := w.request(ask{method: http.MethodPost, target: "/?" + c.query, body: c.form, key: "-"})
			r.URL.RawQuery = c.query
			sum := sha256.Sum256([]byte(c.form + c.signedForm))
			r.Header.Set("X-Amz-Content-Sha256", hex.EncodeToString(sum[:])) // the signer removes it
			resp := w.serve(signer.SignV4STS(*r, c.key, c.secret, c.region))
			body, want := text(resp), "<ErrorResponse "
			if c.code == "" {
				want = "<Arn>arn:aws:iam::000000000000:user/GKGUEST</Arn><UserId>GKGUEST</UserId>" +
					"<Account>000000000000</Account>"
			}
			if resp.StatusCode != c.status || errorCode(body) != c.code || !strings.Contains(body, want) {
				t.Errorf("got %d %s, want %d %s with %s", resp.StatusCode, body, c.status, c.code, want)
			}
		})
	}
}

// TestS3Control checks that S3 Control requests get the error after which Terraform uses the S3 operations.
func TestS3Control(t *testing.T) {
	body := newWorld(t).refused(405, "MethodNotAllowed", ask{
		method:  "GET",
		host:    sts.AccountID + ".s3.example.org",
		target:  "/v20180820/tags/arn%3Aaws%3As3%3A%3A%3Abucket",
		headers: []string{"X-Amz-Account-Id: " + sts.AccountID},
	})
	if !strings.Contains(body, "<ErrorResponse ") {
		t.Error(body)
	}
}
