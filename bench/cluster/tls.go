package cluster

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"
)

// WriteCertificate writes a self-signed certificate for this machine's loopback addresses, and its key, as PEM files.
func WriteCertificate(certFile, keyFile string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "localhost"},
		DNSNames:              []string{"localhost"},
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1), net.IPv4zero}, // see StartMinIOCluster for the latter
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(24 * time.Hour),
		IsCA:                  true,
		BasicConstraintsValid: true,
	}
	cert, errCert := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	secret, errKey := x509.MarshalPKCS8PrivateKey(key)
	write := func(file, kind string, der []byte) error {
		return os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600)
	}
	return errors.Join(errCert, errKey, write(certFile, "CERTIFICATE", cert), write(keyFile, "PRIVATE KEY", secret))
}

// configureMinIOTLS returns the URL scheme of the cluster's MinIO servers, and the arguments that make them use it.
// With o.MinIOTLS, it creates their certificate, and makes the cluster's clients connect with TLS.
//
// The clients do not know that their connections are encrypted. minio-go would otherwise stop signing payloads, and so
// spare MinIO a hash that the other stores compute.
func (c *Cluster) configureMinIOTLS(o Options) (scheme string, args []string, err error) {
	if !o.MinIOTLS {
		return "http", nil, nil
	}
	dir := filepath.Join(o.Folder, "certs")
	certFile := filepath.Join(dir, "public.crt")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", nil, err
	}
	if err := WriteCertificate(certFile, filepath.Join(dir, "private.key")); err != nil {
		return "", nil, err
	}

	cert, err := os.ReadFile(certFile)
	if err != nil {
		return "", nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if !config.RootCAs.AppendCertsFromPEM(cert) {
		return "", nil, fmt.Errorf("%s holds no certificate", certFile)
	}
	c.dial = func(_ int, address string) (net.Conn, error) {
		return tls.DialWithDialer(&net.Dialer{Timeout: connectTimeout}, "tcp", address, config)
	}
	return "https", []string{"--certs-dir", dir}, nil
}
