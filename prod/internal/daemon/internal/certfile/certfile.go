package certfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"granary/core/service/nodeinfo"
	"granary/prod/internal/telemetry"
	"granary/prod/textfile"
)

// Loader serves a TLS certificate and private key from PEM files. It reloads the files when they
// change, so renewing a certificate needs no restart.
type Loader struct {
	chain, key string
	log        *telemetry.Log

	mu     sync.Mutex
	pair   *tls.Certificate
	status nodeinfo.Certificate
	files  []os.FileInfo // the chain and the key at the last load
}

// NewLoader loads a certificate chain and its private key.
//
// Errors: file system errors, a damaged chain, a key that does not match the certificate, or a world-readable key.
func NewLoader(chain, key string, log *telemetry.Log) (*Loader, error) {
	l := &Loader{chain: chain, key: key, log: log}
	return l, l.loadIfChanged()
}

// GetCertificate implements tls.Config.GetCertificate. If changed files cannot be loaded, it keeps serving the
// previous certificate.
func (l *Loader) GetCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	pair, _ := l.reload()
	return pair, nil
}

// Describe returns the validity of the chain that the next client would get.
func (l *Loader) Describe() nodeinfo.Certificate {
	_, status := l.reload()
	return status
}

// reload returns the newest valid certificate. It logs each renewal and each reason for a failure once.
func (l *Loader) reload() (*tls.Certificate, nodeinfo.Certificate) {
	l.mu.Lock()
	defer l.mu.Unlock()
	pair, reported := l.pair, l.status.LoadError
	l.status.LoadError = ""
	if err := l.loadIfChanged(); err != nil {
		l.status.LoadError = err.Error()
		if l.status.LoadError != reported {
			l.log.Warn("cannot reload the certificate; keeping the previous one", "err", err)
		}
	} else if l.pair != pair {
		l.log.Info("certificate reloaded", "file", l.chain)
	}
	return l.pair, l.status
}

// loadIfChanged loads the certificate and key if either file has been modified or replaced.
func (l *Loader) loadIfChanged() error {
	var files []os.FileInfo
	for _, path := range []string{l.chain, l.key} {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		if path == l.key && info.Mode().Perm()&0o004 != 0 {
			return fmt.Errorf("the private key %s is world-readable: run chmod o-r on it, and replace the key "+
				"if it may have been exposed", path)
		}
		files = append(files, info)
	}

	if slices.EqualFunc(files, l.files, isUnchanged) {
		return nil
	}
	chain, chainErr := textfile.ReadLenient(l.chain, textfile.DocumentMax)
	key, keyErr := textfile.ReadLenient(l.key, textfile.DocumentMax) // one file may hold both
	if err := errors.Join(chainErr, keyErr); err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return fmt.Errorf("%s with the key %s: %w; both must be in the PEM format, with the server's own certificate "+
			"first, and the key not encrypted", l.chain, l.key, err)
	}
	status, err := l.describeChain(string(chain), pair.Certificate)
	if err != nil {
		return err
	}
	l.pair, l.status = &pair, status
	l.files = files
	return nil
}

func isUnchanged(a, b os.FileInfo) bool {
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

// describeChain returns the validity of the certificate that expires first. It fails unless all certificates of the
// text have been decoded, because package tls skips a damaged one, and clients then cannot verify the rest.
func (l *Loader) describeChain(text string, decoded [][]byte) (first nodeinfo.Certificate, err error) {
	markers := max(strings.Count(text, "BEGIN CERTIFICATE-"), strings.Count(text, "END CERTIFICATE-"))
	chain, err := x509.ParseCertificates(slices.Concat(decoded...))
	if err != nil || len(chain) < markers {
		return first, fmt.Errorf("%s has a damaged certificate: each must be complete, and its BEGIN and END "+
			"markers must have lines of their own", l.chain)
	}
	for i, c := range chain {
		isRoot := bytes.Equal(c.RawIssuer, c.RawSubject) // clients use their own copy
		if i == 0 || (!isRoot && c.NotAfter.Before(first.NotAfter)) {
			first = nodeinfo.Certificate{Name: l.chain, IsIntermediate: i > 0}
			first.NotBefore, first.NotAfter = c.NotBefore, c.NotAfter
		}
	}
	return first, nil
}
