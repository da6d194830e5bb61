package auth

import (
	"fmt"
	"slices"
	"strings"
)

// proxyHeaders lists the headers that reverse proxies add.
var proxyHeaders = []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Proto", "X-Real-Ip"}

// explainMismatch returns the hint for a wrong signature. Behind a proxy, the usual cause besides a wrong secret is a
// changed header, which the client cannot see.
func explainMismatch(r *Request, signedHeaders []string) string {
	const (
		compare = "compare the canonical request and the string to sign with your own"
		blame   = "if the secret key is right, a proxy has probably changed the signed header "
	)
	original, _ := r.firstHeader("X-Forwarded-Host")
	isForwarded := original != "" ||
		slices.ContainsFunc(proxyHeaders, func(name string) bool { return len(r.Header[name]) > 0 })
	isToLoopback := strings.HasPrefix(r.Host, "127.") || strings.HasPrefix(r.Host, "[::1]") ||
		strings.HasPrefix(r.Host+":", "localhost:")
	connection, _ := r.firstHeader("Connection")

	switch {
	case original != "" && original != r.Host:
		return blame + fmt.Sprintf("Host from %.100q to %.100q", original, r.Host)
	// An nginx with only proxy_pass adds no header of its own, but closes each connection.
	case isToLoopback && (isForwarded || connection == "close"):
		return blame + fmt.Sprintf("Host to %.100q; otherwise %s", r.Host, compare)
	case isForwarded && slices.Contains(signedHeaders, "accept-encoding"):
		return blame + "Accept-Encoding; otherwise " + compare
	case isForwarded:
		return "the request came through a proxy, which must preserve the path and all signed headers, including " +
			"the port in Host; " + compare
	}
	return compare
}
