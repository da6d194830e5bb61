package daemon

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/store/identity"
)

// Once a bucket has object lock, a token must wait for the configured delay to invite a node. Requests
// through the socket are not delayed, and the status and metrics show the pending request.
func TestObjectLockDelaysTokens(t *testing.T) {
	opts := options(t.TempDir())
	opts.Dev, opts.Config.Peers.Listen = false, "127.0.0.1:0" // a --dev store invites nobody
	opts.Config.Admin.Listen, opts.Config.Admin.ObjectLockDelay = "127.0.0.1:0", 2*time.Hour
	d, key := start(t, opts), DevCredentials{KeyID: "GKTEST", Secret: "the secret of GKTEST"}
	if err := bootstrapDevStore(t.Context(), d.node, key, 0); err != nil {
		t.Fatal(err)
	}
	_, token, err := d.node.Identities().AdminTokens.Create(t.Context(),
		identity.AdminToken{Name: "stolen", Scope: "admin"})
	if err != nil {
		t.Fatal(err)
	}
	expect := func(c *http.Client, method, path, want string) {
		t.Helper()
		req, err := http.NewRequest(method, "http://"+d.AdminAddr()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Authorization", "Bearer "+token)
		resp, err := c.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if body, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(body), want) {
			t.Errorf("%s %s: %v, no %q in %.2000s", method, path, err, want, body)
		}
	}
	network, socket := http.DefaultClient, overSocket(d)
	expect(network, "POST", "/v1/nodes", "granary-join-")

	s3, err := minio.New(strings.TrimPrefix(d.S3URL(), "http://"), &minio.Options{
		Creds:  credentials.NewStaticV4(key.KeyID, key.Secret, ""),
		Region: "us-east-1",
	})
	if err == nil {
		err = s3.MakeBucket(t.Context(), "vault", minio.MakeBucketOptions{ObjectLocking: true})
	}
	if err != nil {
		t.Fatal(err)
	}
	expect(network, "POST", "/v1/nodes", `"waiting_period"`)
	expect(socket, "POST", "/v1/nodes", "granary-join-")
	expect(socket, "GET", "/v1/status", "token stolen has asked to invite a machine")
	expect(socket, "GET", "/v1/object-lock", `"delay_seconds":7200`)
	expect(network, "GET", "/metrics", "granary_admin_requests_delayed 1")
}
