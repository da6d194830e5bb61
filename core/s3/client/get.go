package client

import (
	"context"
	"fmt"
	"io"
	"net/http"
)

// Get returns the content of a small object whose size is not known in advance.
//
// Errors: ErrLength if it is larger than sizeMax bytes.
func (b *Bucket) Get(ctx context.Context, key string, sizeMax int64) (content []byte, err error) {
	err = b.doRequest(ctx, request{method: http.MethodGet, key: key},
		func(answer *http.Response) error {
			if answer.ContentLength < 0 || answer.ContentLength > sizeMax {
				return fmt.Errorf("%w: %d bytes, the limit is %d", ErrLength, answer.ContentLength, sizeMax)
			}
			content = make([]byte, answer.ContentLength)
			_, err := io.ReadFull(answer.Body, content)
			return err
		})
	return content, err
}
