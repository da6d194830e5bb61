package rpc

import (
	"fmt"
	"io"
)

// ReadBody reads a body to its end into consecutive buffers, and returns its length.
//
// Errors: ErrTooLarge if the body does not fit; those of body.Read, except for io.EOF.
func ReadBody(body io.Reader, buffers ...[]byte) (int, error) {
	length := 0
	for _, space := range buffers {
		// io.ReadFull would not tell a short body from one that fails with io.ErrUnexpectedEOF.
		for len(space) > 0 {
			n, err := body.Read(space)
			length += n
			space = space[n:]
			if err == io.EOF {
				return length, nil
			} else if err != nil {
				return 0, err
			}
		}
	}

	switch _, err := io.ReadFull(body, make([]byte, 1)); {
	case err == nil:
		return 0, fmt.Errorf("%w: a body of more than %d bytes", ErrTooLarge, length)
	case err == io.EOF: // the error of a lost connection may wrap it
		return length, nil
	default:
		return 0, err
	}
}
