// Package outbound defines the HTTP client for servers outside the cluster: webhooks for event notifications
// and destinations of bucket replication.
//
// This package is not public API, and may change at any time.
package outbound

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
)

// Client sends HTTP requests. It is implemented by prod/internal/network/outbound in production and by sim/outside
// in the simulator. It is safe for concurrent use.
type Client interface {
	// Do sends a request and returns the response as soon as its header has arrived. The caller must close
	// the response body, and sets the timeout through the request's context. Redirects are returned like any
	// other response, not followed.
	Do(*http.Request) (*http.Response, error)
}

// URLMax is the maximum length of a URL, in bytes.
const URLMax = 1024

// ErrInvalidURL is returned by ParseURL for an unusable URL.
var ErrInvalidURL = errors.New("invalid URL")

// ParseURL parses a URL supplied by an operator. It must be an http or https URL with a host, and must not
// contain credentials, because it may be shown to other users.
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
	case (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "":
		return nil, fmt.Errorf("%w %q: want https://host/path or http://host/path", ErrInvalidURL, text)
	case u.User != nil || u.Fragment != "":
		return nil, fmt.Errorf("%w: must not contain a user name, password or fragment", ErrInvalidURL)
	}
	return u, nil
}
