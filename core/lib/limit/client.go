package limit

import (
	"context"
	"net/http"
	"net/netip"
)

// Client says who sent a request. An empty name does not count.
type Client struct {
	// Address is a Network.
	Address string
	// Credential is the access key, or the signature of a presigned URL: whoever has such a URL takes nothing
	// from the one who signed it.
	Credential string
}

// Network returns what counts as one address: one of IPv4, or a /64 of IPv6. It is zero for no address.
func Network(ip netip.Addr) netip.Prefix {
	ip = ip.Unmap()
	bits := ip.BitLen()
	if ip.Is6() {
		bits = 64
	}
	network, _ := ip.Prefix(bits)
	return network
}

// Arrived returns the context of an HTTP request, whose client is known by its address alone.
func Arrived(r *http.Request) context.Context {
	var c Client
	if from, err := netip.ParseAddrPort(r.RemoteAddr); err == nil {
		c.Address = Network(from.Addr()).String()
	}
	return With(r.Context(), c)
}

type clientKey struct{}

// With returns a context whose work is done for c.
func With(ctx context.Context, c Client) context.Context {
	return context.WithValue(ctx, clientKey{}, c)
}

// Of returns the client of a context. It has no names if the work is the node's own.
func Of(ctx context.Context) Client {
	if ctx == nil { // rt.Forever
		return Client{}
	}
	c, _ := ctx.Value(clientKey{}).(Client)
	return c
}
