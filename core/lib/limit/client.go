package limit

import (
	"context"
	"net/http"
	"net/netip"
)

// Client identifies the sender of a request by up to two names, each of which is limited separately. Empty
// names are ignored.
type Client struct {
	// Address is the client's network address, as returned by ClientPrefix.
	Address string
	// Credential is the access key, or the signature of a presigned URL, so that users of the URL do not
	// consume the limits of its signer.
	Credential string
}

// ClientPrefix returns the network prefix that counts as a single client: the whole address for IPv4, or its
// /64 for IPv6. It returns the zero Prefix for the zero address.
func ClientPrefix(ip netip.Addr) netip.Prefix {
	ip = ip.Unmap()
	bits := ip.BitLen()
	if ip.Is6() {
		bits = 64
	}
	network, _ := ip.Prefix(bits)
	return network
}

// ContextForRequest returns the context of an HTTP request, with a Client identified only by the remote address.
func ContextForRequest(r *http.Request) context.Context {
	var c Client
	if from, err := netip.ParseAddrPort(r.RemoteAddr); err == nil {
		c.Address = ClientPrefix(from.Addr()).String()
	}
	return WithClient(r.Context(), c)
}

type clientKey struct{}

// WithClient returns a context that attributes its work to the client c.
func WithClient(ctx context.Context, c Client) context.Context {
	return context.WithValue(ctx, clientKey{}, c)
}

// ClientFrom returns the client stored in ctx, or the zero Client for the node's own work.
func ClientFrom(ctx context.Context) Client {
	if ctx == nil { // rt.Forever
		return Client{}
	}
	c, _ := ctx.Value(clientKey{}).(Client)
	return c
}

type trustedKey struct{}

// WithTrust returns a context that is exempt from the limits for unauthenticated clients. The caller must have
// authorized the request.
func WithTrust(ctx context.Context) context.Context {
	return context.WithValue(ctx, trustedKey{}, true)
}

// IsTrusted reports whether ctx derives from a result of WithTrust.
func IsTrusted(ctx context.Context) bool { return ctx != nil && ctx.Value(trustedKey{}) != nil }
