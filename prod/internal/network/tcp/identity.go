package tcp

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"time"

	"granary/core/lib/rpc"
	"granary/core/rt"
)

// NodeIDOf returns the node ID of an identity, which is its public key.
func NodeIDOf(id rpc.Identity) rt.NodeID {
	return rt.NodeID(ed25519.NewKeyFromSeed(id.Seed[:]).Public().(ed25519.PublicKey))
}

// protocols maps each connection class to its ALPN name.
var protocols = [...]string{rpc.Meta: "granary-meta/1", rpc.Bulk: "granary-bulk/1", rpc.Tunnel: "granary-tunnel/1"}

// newCertificate creates the self-signed certificate of an identity. Only its key matters; all other fields
// are constant.
func newCertificate(id rpc.Identity) (tls.Certificate, error) {
	key := ed25519.NewKeyFromSeed(id.Seed[:])
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		Subject:      pkix.Name{CommonName: "granary node"},
		NotBefore:    time.Unix(0, 0),
		NotAfter:     time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), // no expiration (RFC 5280, 4.1.2.5)
		KeyUsage:     x509.KeyUsageDigitalSignature,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("tcp: create certificate: %w", err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

// baseTLSConfig returns the TLS settings shared by clients and servers. There is no certificate chain to verify:
// verify checks the peer's public key, and TLS proves that the peer holds the private key.
func baseTLSConfig(cert tls.Certificate, verify func(tls.ConnectionState) error) *tls.Config {
	return &tls.Config{
		Certificates:                []tls.Certificate{cert},
		MinVersion:                  tls.VersionTLS13,
		InsecureSkipVerify:          true,
		ClientAuth:                  tls.RequireAnyClientCert,
		VerifyConnection:            verify,
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
	}
}

// peerIdentity returns the peer's node ID and the connection class from a TLS handshake.
func peerIdentity(s tls.ConnectionState) (peer rt.NodeID, class rpc.Class, err error) {
	if len(s.PeerCertificates) == 0 {
		return peer, class, fmt.Errorf("%w: no certificate", rpc.ErrIdentity)
	}
	key, ok := s.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	if !ok {
		return peer, class, fmt.Errorf("%w: not an Ed25519 key", rpc.ErrIdentity)
	}
	for c, name := range protocols {
		if name == s.NegotiatedProtocol {
			return rt.NodeID(key), rpc.Class(c), nil
		}
	}
	return peer, class, fmt.Errorf("%w: protocol %q", rpc.ErrIdentity, s.NegotiatedProtocol)
}
