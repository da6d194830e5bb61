package daemon

import (
	"bytes"
	"mime/multipart"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/s3/auth"
)

// A node accepts another region in every kind of request unless it has one configured, and then it tells clients which.
func TestRequestsForAnotherRegion(t *testing.T) {
	const other = "eu-central-2"
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for configured, wantStatus := range map[string]int{"": 200, "us-east-1": 400} {
		opts := options(t.TempDir())
		opts.Config.S3.Region = configured
		opts.Config.K2V.Listen = "127.0.0.1:0"
		d := start(t, opts)
		key := d.DevCredentials()
		expect := func(status int, r *http.Request) http.Header {
			t.Helper()
			resp, err := http.DefaultClient.Do(r)
			must(err)
			resp.Body.Close()
			if resp.StatusCode != status {
				t.Errorf("region %q: %s %s: %s, want %d", configured, r.Method, r.URL, resp.Status, status)
			}
			return resp.Header
		}
		unsigned := func(method, url, body string) *http.Request {
			r, err := http.NewRequest(method, url, strings.NewReader(body))
			must(err)
			return r
		}
		signed := func(service, method, url, body string) *http.Request {
			r := unsigned(method, url, body)
			signer := auth.Signer{Key: auth.KeyID(key.KeyID), Secret: auth.Secret(key.Secret), Region: other}
			signer.Service = service
			parts := auth.Request{Method: method, Path: r.URL.Path, Query: r.URL.RawQuery, Host: r.Host}
			parts.Header = r.Header
			_, err := signer.Sign(&parts, time.Now(), "UNSIGNED-PAYLOAD")
			must(err)
			return r
		}

		bucketURL := d.S3URL() + "/" + DevBucket
		expect(200, signed("s3", "GET", bucketURL+"?location", ""))
		expect(200, signed("s3", "GET", d.S3URL()+"/", ""))
		forged := signed("s3", "GET", bucketURL, "")
		forged.URL.RawQuery = "location"
		expect(403, forged)
		for _, h := range []http.Header{
			expect(wantStatus, signed("s3", "HEAD", bucketURL, "")),
			expect(403, unsigned("HEAD", bucketURL, "")),
		} {
			if got := h.Get("X-Amz-Bucket-Region"); got != "us-east-1" {
				t.Errorf("region %q: HeadBucket names the region %q", configured, got)
			}
		}
		expect(wantStatus, signed("k2v", "GET", d.K2VURL()+"/"+DevBucket, ""))
		expect(wantStatus, signed("s3", "PUT", d.S3URL()+"/new", "<CreateBucketConfiguration><LocationConstraint>"+
			other+"</LocationConstraint></CreateBucketConfiguration>"))

		client, err := minio.New(strings.TrimPrefix(d.S3URL(), "http://"),
			&minio.Options{Creds: credentials.NewStaticV4(key.KeyID, key.Secret, ""), Region: other})
		must(err)
		link, err := client.PresignedPutObject(t.Context(), DevBucket, "a", time.Hour)
		must(err)
		expect(wantStatus, unsigned("PUT", link.String(), "content"))

		policy := minio.NewPostPolicy()
		must(policy.SetBucket(DevBucket))
		must(policy.SetKey("b"))
		must(policy.SetSuccessStatusAction("200"))
		must(policy.SetExpires(time.Now().Add(time.Hour)))
		link, fields, err := client.PresignedPostPolicy(t.Context(), policy)
		must(err)
		var body bytes.Buffer
		form := multipart.NewWriter(&body)
		for name, value := range fields {
			must(form.WriteField(name, value))
		}
		must(form.WriteField("file", "content"))
		must(form.Close())
		post := unsigned("POST", link.String(), body.String())
		post.Header.Set("Content-Type", form.FormDataContentType())
		expect(wantStatus, post)
	}
}
