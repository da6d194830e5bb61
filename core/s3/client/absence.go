package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
)

// IsAbsent reports whether err proves that an existing bucket lacks the requested key or setting. Status 404 alone does
// not: a proxy that has no route to the store sends it too, and so does a store that has lost the bucket. Only the
// error code tells these apart, and a response to HEAD usually has none; see ConfirmAbsence.
func IsAbsent(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Status == http.StatusNotFound && e.Code != "" && e.Code != "NoSuchBucket"
}

// ConfirmAbsence returns nil if the bucket has no current object with the given key. headErr is the error of Head for
// that key, and is returned unless its status is 404.
//
// It asks for the key again with GET, whose response has an error code. A request for the bucket would prove nothing
// about the key, because an outage can end between the two requests.
//
// Cost: one request, unless headErr has an error code.
func (b *Bucket) ConfirmAbsence(ctx context.Context, key string, headErr error) error {
	if IsAbsent(headErr) {
		return nil
	}
	head, ok := errors.AsType[*Error](headErr)
	if !ok || head.Status != http.StatusNotFound {
		return headErr
	}

	err := b.doRequest(ctx, request{method: http.MethodGet, key: key}, nil)
	switch {
	case IsAbsent(err):
		return nil
	case err != nil:
		return err
	case head.Header.Get("X-Amz-Request-Id") != "":
		return nil // the bucket exists, and the store itself has denied the key, which may have been written since
	}
	return fmt.Errorf("GET %q: the object exists, although HEAD has just returned status 404", key)
}
