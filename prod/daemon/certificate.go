package daemon

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"granary/core/api/admin/nodeinfo"
	"granary/prod/internal/telemetry"
)

// certificateLoader serves a TLS certificate and private key from PEM files. It reloads the files when they
// change, so renewing a certificate needs no restart.
type certificateLoader struct {
	chain, key string
	log        *telemetry.Log

	mu       sync.Mutex
	pair     *tls.Certificate
	modTimes [2]time.Time // modification times of the files at the last load
}

// newCertificateLoader loads a certificate chain and its private key.
//
// Errors: file system errors, a key that does not match the certificate, or a world-readable key.
func newCertificateLoader(chain, key string, log *telemetry.Log) (*certificateLoader, error) {
	c := &certificateLoader{chain: chain, key: key, log: log}
	return c, c.reloadIfChanged()
}

// getCertificate implements tls.Config.GetCertificate. If changed files cannot be loaded, it logs the error and keeps
// serving the previous certificate.
func (c *certificateLoader) getCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.modTimes
	if err := c.reloadIfChanged(); err != nil {
		c.log.Warn("cannot reload the certificate; keeping the previous one", "err", err)
	} else if c.modTimes != before {
		c.log.Info("certificate reloaded", "file", c.chain)
	}
	return c.pair, nil
}

// reloadIfChanged loads the certificate and key if either file's modification time has changed.
func (c *certificateLoader) reloadIfChanged() error {
	var modTimes [2]time.Time
	for i, path := range []string{c.chain, c.key} {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		if path == c.key && info.Mode().Perm()&0o004 != 0 {
			return fmt.Errorf("the private key %s is world-readable: run chmod o-r on it, and replace the key "+
				"if it may have been exposed", path)
		}
		modTimes[i] = info.ModTime()
	}
	if modTimes == c.modTimes {
		return nil
	}
	pair, err := tls.LoadX509KeyPair(c.chain, c.key)
	if err != nil {
		return err
	}
	c.pair, c.modTimes = &pair, modTimes
	return nil
}

// describe returns the validity of the certificate that the next client would get.
func (c *certificateLoader) describe() nodeinfo.Certificate {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.modTimes
	if c.reloadIfChanged() == nil && c.modTimes != before { // a failure is logged by the next handshake
		c.log.Info("certificate reloaded", "file", c.chain)
	}
	return nodeinfo.Certificate{Name: c.chain, NotBefore: c.pair.Leaf.NotBefore, NotAfter: c.pair.Leaf.NotAfter}
}

// describeCertificates returns the certificates that may expire without the operator's help, ordered by name.
func (l *listeners) describeCertificates() (list []nodeinfo.Certificate) {
	for _, loader := range l.certificates.Range {
		list = append(list, loader.(*certificateLoader).describe())
	}
	if manager := l.acmeManager.Load(); manager != nil {
		for name, c := range manager.PendingRenewals() {
			list = append(list, nodeinfo.Certificate{Name: name, ACME: true, NotBefore: c.NotBefore,
				NotAfter: c.NotAfter})
		}
	}
	slices.SortFunc(list, func(a, b nodeinfo.Certificate) int { return cmp.Compare(a.Name, b.Name) })
	return list
}
