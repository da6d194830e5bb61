package daemon

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/core/api/admin"
	"granary/core/s3/auth"
	"granary/core/store/identity"
)

const (
	homeFolderPolicy = `{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:*",` +
		`"Resource":"arn:aws:s3:::` + DevBucket + `/${aws:username}/*"}}`
	readOnlyPolicy = `{"Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"*"}}`
)

// createUsers creates the users u0, u1 and so on with home folders, and returns an access key of each of the
// first ten.
func createUsers(t testing.TB, d *Daemon, count int) (keys []identity.Key) {
	s, ctx := d.node.Buckets(), context.Background()
	group, err := s.Identities().CreateIdentity(ctx,
		identity.Key{ID: identity.GroupID("family"), Policy: homeFolderPolicy})
	for i := 0; i < count && err == nil; i++ {
		k := identity.Key{ID: identity.UserID(fmt.Sprint("u", i)), Groups: []identity.KeyID{group.ID}}
		if _, err = s.Identities().CreateIdentity(ctx, k); err == nil && i < 10 {
			k, err = s.Identities().PutKey(ctx, identity.Key{Parent: k.ID})
			keys = append(keys, k)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// minio-go obtains temporary credentials, which have the rights of both the user and the session policy.
func TestAssumeRoleWithMinioGo(t *testing.T) {
	d := start(t, options(filepath.Join(t.TempDir(), "data")))
	key := createUsers(t, d, 1)[0]
	assume := func(policy string) *minio.Client {
		creds, err := credentials.NewSTSAssumeRole(d.S3URL(),
			credentials.STSAssumeRoleOptions{AccessKey: string(key.ID), SecretKey: key.Secret, Policy: policy})
		if err != nil {
			t.Fatal(err)
		}
		c, err := minio.New(strings.TrimPrefix(d.S3URL(), "http://"), &minio.Options{Creds: creds, Region: "us-east-1"})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	expect := func(c *minio.Client, op, object, refusal string) {
		t.Helper()
		if err := request(c, op, object, []byte("x")); (err == nil) != (refusal == "") ||
			(err != nil && !strings.Contains(err.Error(), refusal)) {
			t.Errorf("%s %s: got %v, want %q", op, object, err, refusal)
		}
	}
	full, reader := assume(""), assume(readOnlyPolicy)
	expect(full, "PUT", "u0/a", "")
	expect(reader, "GET", "u0/a", "")
	expect(reader, "PUT", "u0/a", "the session policy does not allow it")
	expect(reader, "GET", "u1/a", "no identity policy")
	expect(assume(`{"Statement":[]}`), "GET", "u0/a", "there is no Statement")
	callExpecting(t, 200, bearerClient{overSocket(d), "http://admin", ""}, admin.SignOutIdentity.For("user/u0"), nil)
	expect(reader, "GET", "u0/a", "user/u0 was signed out")
	reader = assume(readOnlyPolicy)
	expect(reader, "GET", "u0/a", "")
	if _, err := d.node.Identities().UpdateIdentity(t.Context(), key.Parent,
		func(k *identity.Key) error { k.Disabled = true; return nil }); err != nil {
		t.Fatal(err)
	}
	expect(reader, "GET", "u0/a", "user/u0 is disabled")
}

// An access key that no role trusts obtains only its own rights, and a session cannot prolong itself.
func TestAssumeRoleGivesNoOtherRights(t *testing.T) {
	d := start(t, options(filepath.Join(t.TempDir(), "data")))
	key := createUsers(t, d, 2)[0]
	if _, err := d.node.Identities().CreateIdentity(t.Context(), identity.Key{ID: "role/deploy"}); err != nil {
		t.Fatal(err)
	}
	assume := func(c credentials.Value, role string) (credentials.Value, error) {
		sts := credentials.STSAssumeRole{
			STSEndpoint: d.S3URL(),
			Options: credentials.STSAssumeRoleOptions{
				AccessKey:    c.AccessKeyID,
				SecretKey:    c.SecretAccessKey,
				SessionToken: c.SessionToken,
				RoleARN:      role,
			},
		}
		return sts.RetrieveWithCredContext(nil)
	}
	permanent := credentials.Value{AccessKeyID: string(key.ID), SecretAccessKey: key.Secret}
	const account = "arn:aws:iam::000000000000:"
	for role, reason := range map[string]string{
		account + "role/deploy":       "no policy of",
		account + "user/u1":           "must have the form",
		"arn:xxx:xxx:xxx:deploy":      "must have the form",
		"arn:xxx:xxx:xxx:role/deploy": "no policy of",
	} {
		if _, err := assume(permanent, role); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("%s: %v", role, err)
		}
	}

	// MinIO's placeholder counts as no role.
	for _, role := range []string{account + "role/self", "arn:xxx:xxx:xxx:xxxx"} {
		session, err := assume(permanent, role)
		if err != nil {
			t.Fatalf("%s: %v", role, err)
		}
		if _, err := assume(session, role); err == nil || !strings.Contains(err.Error(), "permanent access key") {
			t.Errorf("%s, signed by a session: %v", role, err)
		}
	}
}

// BenchmarkIdentity compares the CPU time of a 4 KiB GET with a plain key, with its temporary credentials, and
// with the key of a user among 10 and among 10,000 users. It calls the handler directly, which leaves out the
// costs of the client and of HTTP that all cases share. The cases take turns, so that other load hits all.
func BenchmarkIdentity(b *testing.B) {
	type benchCase struct {
		name    string
		d       *Daemon
		request *http.Request
	}
	var cases []benchCase
	add := func(name string, d *Daemon, c identity.Credentials) {
		r := httptest.NewRequest("GET", "/"+DevBucket+"/u0/a", nil)
		signer := auth.Signer{
			Key:     auth.KeyID(c.ID),
			Secret:  auth.Secret(c.Secret),
			Token:   c.Token,
			Region:  "us-east-1",
			Service: "s3",
		}
		if _, err := signer.Sign(&auth.Request{Method: "GET", Path: r.URL.Path, Host: r.Host, Header: r.Header},
			time.Now(), "UNSIGNED-PAYLOAD"); err != nil {
			b.Fatal(err)
		}
		cases = append(cases, benchCase{name, d, r})
	}
	for _, users := range []int{10, identity.UsersMax} {
		d := start(b, options(filepath.Join(b.TempDir(), "data")))
		if err := request(s3Client(b, d), "PUT", "u0/a", make([]byte, 4<<10)); err != nil {
			b.Fatal(err)
		}
		if users == 10 {
			key := identity.Key{ID: identity.KeyID(d.DevCredentials().KeyID), Secret: d.DevCredentials().Secret}
			session, err := d.node.Identities().IssueSession(key,
				identity.Session{Use: identity.UseS3, Expires: time.Now().Add(time.Hour), Policy: readOnlyPolicy})
			if err != nil {
				b.Fatal(err)
			}
			add("key", d, identity.Credentials{ID: key.ID, Secret: key.Secret})
			add("session", d, session)
		}
		key := createUsers(b, d, users)[0]
		add(fmt.Sprint(users, "users"), d, identity.Credentials{ID: key.ID, Secret: key.Secret})
	}
	const batch = 100
	cpu := make([]float64, len(cases))
	for b.Loop() {
		for i, c := range cases {
			before := cpuMicros(b)
			for range batch {
				w := httptest.NewRecorder()
				if c.d.node.S3().ServeHTTP(w, c.request); w.Code != http.StatusOK {
					text, _ := io.ReadAll(w.Body)
					b.Fatalf("%s: %s", c.name, text)
				}
			}
			cpu[i] += cpuMicros(b) - before
		}
	}
	for i, c := range cases {
		b.ReportMetric(cpu[i]/float64(b.N*batch), "cpu-µs/"+c.name)
	}
}
