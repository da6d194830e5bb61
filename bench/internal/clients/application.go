//go:build linux

package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"granary/bench/cluster"
)

// application is a program that keeps its own data in a bucket. Its script stores some data with the settings
// of docs/how-to/applications.md, restores it, and fails unless the result is equal.
type application struct {
	s3Client
	serverEnv []string // settings that the store needs, as environment variables
	needsTLS  bool
}

// applications lists the programs that are tested with a round trip of their own data.
var applications = []application{
	{s3Client: shellClient("mc", "mc", "files, by `mc mirror`")},
	{s3Client: shellClient("duckdb", "duckdb", "a partitioned Parquet table")},
	{s3Client: shellClient("litestream", "litestream", "an SQLite database, in two sessions")},
	{s3Client: shellClient("pgbackrest", "pgbackrest", "a PostgreSQL cluster and its WAL"), needsTLS: true},
	{
		s3Client:  shellClient("git-annex", "git-annex", "annexed files, one of them in parts"),
		serverEnv: []string{"GRANARY_S3_SIGNATURE_V2=all"},
	},
}

// run starts a single node, and has the application store and restore its data in the bucket "demo".
func (a *application) run(ctx context.Context, s *testEnv) (cells []string, err error) {
	w := clientSession{s3Client: &a.s3Client, testEnv: s, home: filepath.Join(s.runDir, a.name)}
	if err := errors.Join(s.installClient(ctx, a.installTarget), os.MkdirAll(w.home, 0o700)); err != nil {
		return nil, err
	}
	o := cluster.Options{Binary: s.binary, Folder: filepath.Join(w.home, "nodes"), Env: a.serverEnv}
	if a.needsTLS {
		env, err := createCertificate(ctx, w.home)
		if err != nil {
			return nil, err
		}
		o.Env = append(env, o.Env...)
	}
	if w.store, _, err = cluster.StartDev(ctx, o); err != nil {
		return nil, err
	}
	w.env = append(s.clientEnv(w.store), "BUCKET=demo", "HOME="+w.home)
	version, err := w.runStep(ctx, "version")
	if err == nil {
		_, err = w.runStep(ctx, "roundtrip")
	}
	return []string{strings.TrimSpace(version), a.settingsDoc}, errors.Join(err, w.store.Close())
}

// createCertificate writes a self-signed cert.pem for localhost to a folder, and returns the environment with which
// a node serves S3 with it.
func createCertificate(ctx context.Context, folder string, extensions ...string) (env []string, err error) {
	cert, key := filepath.Join(folder, "cert.pem"), filepath.Join(folder, "key.pem")
	args := []string{"req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
		"/CN=localhost", "-addext", "subjectAltName=DNS:localhost", "-out", cert, "-keyout", key}
	for _, e := range extensions {
		args = append(args, "-addext", e)
	}
	if out, err := exec.CommandContext(ctx, "openssl", args...).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("create a certificate: %w\n%s", err, out)
	}
	return []string{"GRANARY_S3_TLS_CERT=" + cert, "GRANARY_S3_TLS_KEY=" + key}, nil
}
