// Package outbound is the way to HTTP servers outside of the cluster, to which operators have the store send
// notifications and copies.
package outbound

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
)

// Client sends requests. prod/outbound has the real one, and sim/outside the simulated one. Safe for
// concurrent use.
type Client interface {
	// Do sends a request, and returns the answer as soon as its header is there. The caller closes the
	// answer's body, and bounds the time by the request's context. Redirects are not followed: they are
	// answers as any other.
	Do(*http.Request) (*http.Response, error)
}

// URLMax bounds an address, in bytes.
const URLMax = 1024

// ErrInvalidURL means that an address cannot be used.
var ErrInvalidURL = errors.New("invalid address")

// ParseURL parses an address that an operator gives. It names a host by http or https, and has no password,
// since others may see it.
//
// Errors: ErrInvalidURL.
func ParseURL(text string) (*url.URL, error) {
	if len(text) > URLMax {
		return nil, fmt.Errorf("%w: %d bytes, at most %d", ErrInvalidURL, len(text), URLMax)
	}
	u, err := url.Parse(text)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrInvalidURL, err)
	case u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return nil, fmt.Errorf("%w %q: want https://host/path or http://host/path", ErrInvalidURL, text)
	case u.User != nil || u.Fragment != "":
		return nil, fmt.Errorf("%w: want one without a user and without a # part", ErrInvalidURL)
	}
	return u, nil
}
