package s3_test

import (
	"strings"
	"testing"
)

// TestEncryptionAtRest checks that server-side encryption is accepted and reported only if all nodes encrypt,
// and that AWS KMS keys are always rejected.
func TestEncryptionAtRest(t *testing.T) {
	w := newWorld(t)
	encrypted := false
	w.config.Encrypted = func() bool { return encrypted }
	w.restart()
	const aes, shown = "x-amz-server-side-encryption: AES256", "X-Amz-Server-Side-Encryption"
	const document = `<ServerSideEncryptionConfiguration xmlns="x"><Rule>` +
		`<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>` +
		`</ApplyServerSideEncryptionByDefault>` +
		`<BucketKeyEnabled>false</BucketKeyEnabled></Rule></ServerSideEncryptionConfiguration>`
	put := ask{method: "PUT", target: "/bucket/a", body: "x"}
	writes := []ask{put, {method: "POST", target: "/bucket/b?uploads"},
		{method: "PUT", target: "/bucket/c", headers: []string{"x-amz-copy-source: /bucket/a"}}}
	settings := ask{method: "GET", target: "/bucket?encryption"}
	set := ask{method: "PUT", target: settings.target, body: document}

	w.must(200, put)
	for _, a := range writes {
		if resp, _ := w.must(200, a); resp.Header.Get(shown) != "" {
			t.Errorf("%s %s: shows an encryption that there is not", a.method, a.target)
		}
		a.headers = append(a.headers, aes)
		w.refused(501, "NotImplemented", a)
	}
	w.refused(404, "ServerSideEncryptionConfigurationNotFoundError", settings)
	w.refused(501, "NotImplemented", set)

	encrypted = true
	shows := []ask{{method: "GET", target: "/bucket/a"}, {method: "HEAD", target: "/bucket/a"}}
	for _, a := range writes {
		asked := a
		asked.headers = append(asked.headers, aes)
		shows = append(shows, a, asked)
	}
	for _, a := range shows {
		if resp, _ := w.must(200, a); resp.Header.Get(shown) != "AES256" {
			t.Errorf("%s %s %v: does not show the encryption", a.method, a.target, a.headers)
		}
	}
	w.must(200, set)
	if _, body := w.must(200, settings); !strings.Contains(body, "<SSEAlgorithm>AES256</SSEAlgorithm>") {
		t.Errorf("the setting is %s", body)
	}
	w.must(204, ask{method: "DELETE", target: settings.target})
	w.must(200, settings)

	set.body = strings.Replace(document, "AES256", "aws:kms", 1)
	w.refused(501, "NotImplemented", set)
	put.headers = []string{"x-amz-server-side-encryption: aws:kms"}
	w.refused(501, "NotImplemented", put)
	put.headers = []string{aes, "x-amz-server-side-encryption-aws-kms-key-id: a"}
	w.refused(501, "NotImplemented", put)
	put.headers, put.tamper = append(customer(ssecPrefix, alice), aes), byTLS
	w.refused(400, "InvalidArgument", put)
	put.headers = customer(ssecPrefix, alice)
	if resp, _ := w.must(200, put); resp.Header.Get(shown) != "" {
		t.Error("a customer's key is shown as one of the nodes")
	}
}
