package certfile

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"granary/core/service/nodeinfo"
	"granary/prod/internal/telemetry"
	"granary/prod/textfile"
)

// Loader serves a TLS certificate and private key from PEM files. It reloads the files when they
// change, so renewing a certificate needs no restart.
type Loader struct {
	chain, key string
	log        *telemetry.Log

	mu       sync.Mutex
	pair     *tls.Certificate
	modTimes [2]time.Time // modification times of the files at the last load
}

// NewLoader loads a certificate chain and its private key.
//
// Errors: file system errors, a key that does not match the certificate, or a world-readable key.
func NewLoader(chain, key string, log *telemetry.Log) (*Loader, error) {
	l := &Loader{chain: chain, key: key, log: log}
	return l, l.reloadIfChanged()
}

// GetCertificate implements tls.Config.GetCertificate. If changed files cannot be loaded, it logs the error and keeps
// serving the previous certificate.
func (l *Loader) GetCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.modTimes
	if err := l.reloadIfChanged(); err != nil {
		l.log.Warn("cannot reload the certificate; keeping the previous one", "err", err)
	} else if l.modTimes != before {
		l.log.Info("certificate reloaded", "file", l.chain)
	}
	return l.pair, nil
}

// reloadIfChanged loads the certificate and key if either file's modification time has changed.
func (l *Loader) reloadIfChanged() error {
	var modTimes [2]time.Time
	for i, path := range []string{l.chain, l.key} {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		if path == l.key && info.Mode().Perm()&0o004 != 0 {
			return fmt.Errorf("the private key %s is world-readable: run chmod o-r on it, and replace the key "+
				"if it may have been exposed", path)
		}
		modTimes[i] = info.ModTime()
	}

	if modTimes == l.modTimes {
		return nil
	}
	chain, chainErr := textfile.ReadLenient(l.chain, textfile.DocumentMax)
	key, keyErr := textfile.ReadLenient(l.key, textfile.DocumentMax) // one file may hold both
	if err := errors.Join(chainErr, keyErr); err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return err
	}
	l.pair, l.modTimes = &pair, modTimes
	return nil
}

// Describe returns the validity of the certificate that the next client would get.
func (l *Loader) Describe() nodeinfo.Certificate {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.modTimes
	if l.reloadIfChanged() == nil && l.modTimes != before { // a failure is logged by the next handshake
		l.log.Info("certificate reloaded", "file", l.chain)
	}
	return nodeinfo.Certificate{Name: l.chain, NotBefore: l.pair.Leaf.NotBefore, NotAfter: l.pair.Leaf.NotAfter}
}
