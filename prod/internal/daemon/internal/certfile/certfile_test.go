package certfile

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"granary/prod/internal/telemetry"
)

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// issue returns a certificate that expires some days after epoch, and its key, in the PEM format.
func issue(t *testing.T, name, issuer string, days int) (cert, key string) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotAfter: epoch.AddDate(0, 0, days)}
	parent := &x509.Certificate{Subject: pkix.Name{CommonName: issuer}}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, private)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}))
}

func TestFaultyRenewalKeepsTheChainAndIsReportedOnce(t *testing.T) {
	leaf, key := issue(t, "leaf", "middle", 90)
	middle, _ := issue(t, "middle", "root", 3)
	root, _ := issue(t, "root", "root", 1)
	for name, chain := range map[string]string{
		"no line break":     leaf + strings.TrimSpace(middle) + root,
		"truncated":         leaf + middle[:100],
		"no beginning":      leaf + middle[30:],
		"not a certificate": leaf + "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
		"reversed":          middle + leaf,
		"not PEM":           "0\x82\x01",
	} {
		path := filepath.Join(t.TempDir(), "chain.pem")
		write := func(chain string) {
			if err := os.WriteFile(path, []byte(key+chain), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var logged strings.Builder
		log, _ := telemetry.NewLog(telemetry.LogOptions{Out: &logged})
		write(leaf + middle + root)
		l, err := NewLoader(path, path, log)
		if err != nil {
			t.Fatal(err)
		}

		write(chain)
		for range 3 {
			if pair, _ := l.GetCertificate(nil); len(pair.Certificate) != 3 {
				t.Errorf("%s: %d certificates are served", name, len(pair.Certificate))
			}
		}
		c := l.Describe()
		if !strings.Contains(c.LoadError, path) || strings.Count(logged.String(), "\n") != 1 {
			t.Errorf("%s: error %q, log %q", name, c.LoadError, &logged)
		}
		if !c.IsIntermediate || !c.NotAfter.Equal(epoch.AddDate(0, 0, 3)) {
			t.Errorf("%s: %+v, want the expiry of the intermediate", name, c)
		}

		write(leaf)
		if c := l.Describe(); c.LoadError != "" || c.IsIntermediate {
			t.Errorf("%s, corrected: %+v", name, c)
		}
	}
}
