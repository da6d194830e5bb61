//go:build linux

package clients

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"granary/bench/cluster"
)

// webIdentityTrial has a library assume a role with a token file, and kills the node that issued its credentials.
type webIdentityTrial struct {
	library, installTarget string
	command                []string // as in s3Client
}

var webIdentityTrials = []webIdentityTrial{
	{"obstore", "obstore", []string{"$CACHE/obstore/bin/python", "$SOURCE/webidentity/main.py"}},
	{"sdk-go", "golang", []string{"$CACHE/bin/golang", "sdk-go", "web-identity"}},
	{"minio-go", "golang", []string{"$CACHE/bin/golang", "minio-go", "web-identity"}},
}

func (t *webIdentityTrial) label() string { return t.library + "-web-identity" }

func (t *webIdentityTrial) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	home := filepath.Join(s.runDir, t.label())
	if err := errors.Join(s.installClient(ctx, t.installTarget), os.MkdirAll(home, 0o700)); err != nil {
		return nil, err
	}
	// rustls refuses a server certificate that is marked as an authority.
	env, err := createCertificate(ctx, home, "basicConstraints=critical,CA:FALSE")
	if err != nil {
		return nil, err
	}
	store, err := cluster.StartThreeNodes(ctx, cluster.Options{Binary: s.binary, Folder: home + "/nodes", Env: env})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	signToken, err := createJobRole(ctx, store.Nodes[0], home)
	if err != nil {
		return nil, err
	}
	args := append(s.expandPaths(t.command), signToken("job:a:1"), signToken("job:b:1"))
	for _, n := range store.Nodes {
		args = append(args, "https://localhost"+n.S3[strings.LastIndex(n.S3, ":"):])
	}
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = home, &stderr
	cmd.Env = []string{"SSL_CERT_FILE=" + home + "/cert.pem", "AWS_REGION=" + cluster.Region, "HOME=" + home}
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return nil, err
	}
	lines := bufio.NewReader(stdout)
	if _, err = lines.ReadString('\n'); err == nil {
		err = store.Nodes[0].Kill(ctx)
		io.WriteString(stdin, "\n")
	}
	result, _ := io.ReadAll(lines)
	if err := errors.Join(err, cmd.Wait()); err != nil {
		return nil, fmt.Errorf("%w\n%s", err, outputTail(stderr.String()))
	}
	return strings.Fields(string(result)), nil
}

// createJobRole creates a bucket, a provider with a fixed key, and a role for the subjects job:a:*. It returns a
// function that signs the provider's token for a subject.
func createJobRole(ctx context.Context, n *cluster.Node, folder string) (func(subject string) string, error) {
	const issuer = "https://ci.example"
	encode := base64.RawURLEncoding.EncodeToString
	public, private, err := ed25519.GenerateKey(nil)
	jwks, policy := filepath.Join(folder, "jwks.json"), filepath.Join(folder, "policy.json")
	if err := errors.Join(err,
		os.WriteFile(jwks, []byte(`{"keys":[{"kty":"OKP","crv":"Ed25519","x":"`+encode(public)+`"}]}`), 0o600),
		os.WriteFile(policy, []byte(`{"Version":"2012-10-17","Statement":[{"Effect":"Allow",`+
			`"Action":["s3:GetObject","s3:PutObject"],`+
			`"Resource":"arn:aws:s3:::artifacts/ci/*"}]}`), 0o600)); err != nil {
		return nil, err
	}
	for _, args := range [][]string{
		{"bucket", "create", "artifacts"},
		{"provider", "add", "ci", issuer, "--audience=granary", "--jwks", jwks},
		{"role", "create", "job"},
		{"policy", "set", "role/job", policy},
		{"trust", "add", "role/job", "--provider=ci", "--claim=sub=job:a:*"},
	} {
		if _, err := n.RunCommand(ctx, args...); err != nil {
			return nil, err
		}
	}
	return func(subject string) string {
		signed := encode([]byte(`{"alg":"EdDSA"}`)) + "." + encode(fmt.Appendf(nil,
			`{"iss":%q,"aud":"granary","sub":%q,"exp":%d}`, issuer, subject, time.Now().Add(time.Hour).Unix()))
		return signed + "." + encode(ed25519.Sign(private, []byte(signed)))
	}, nil
}
