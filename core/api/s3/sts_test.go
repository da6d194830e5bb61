package s3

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
		{"form", "", callerIdentityForm, "", guestKey, "guest-secret", "eu-west-3", 200, ""},
		{"query and no region", callerIdentityForm, "", "", guestKey, "guest-secret", "", 200, ""},
		{"wrong secret", "", callerIdentityForm, "", guestKey, "other", region, 403, "SignatureDoesNotMatch"},
		{"changed form", "", callerIdentityForm, "a=b", guestKey, "guest-secret", region, 403, "SignatureDoesNotMatch"},
		{"unknown key", "", callerIdentityForm, "", "GKNOBODY", "other", region, 403, "InvalidClientTokenId"},
		{"unsigned", "", callerIdentityForm, "", "", "", region, 403, "MissingAuthenticationToken"},
		{"other action", "", "Action=ListUsers", "", guestKey, "guest-secret", region, 400, "InvalidAction"},
		{"repeated", "Action=x", callerIdentityForm, "", guestKey, "guest-secret", region, 400, "ValidationError"},
		{"too large", "", strings.Repeat("a", sts.FormMax+1), "", "", "", region, 400, "ValidationError"},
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
	body := newWorld(t).refused(405, "MethodNotAllowed", ask{method: "GET", host: sts.AccountID + ".s3.example.org",
		target:  "/v20180820/tags/arn%3Aaws%3As3%3A%3A%3Abucket",
		headers: []string{"X-Amz-Account-Id: " + sts.AccountID}})
	if !strings.Contains(body, "<ErrorResponse ") {
		t.Error(body)
	}
}
