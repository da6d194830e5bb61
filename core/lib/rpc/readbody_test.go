package rpc

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

// The error of a connection that its peer has closed wraps io.EOF, but that is not the end of the body.
func TestReadBodyReportsLostConnection(t *testing.T) {
	lost := fmt.Errorf("%w: %w", ErrConnLost, io.EOF)
	for _, received := range []string{"ha", "full"} {
		body := io.MultiReader(strings.NewReader(received), iotest.ErrReader(lost))
		if n, err := ReadBody(body, make([]byte, len("full"))); !errors.Is(err, ErrConnLost) {
			t.Errorf("after %q: ReadBody returned %d, %v; want a lost connection", received, n, err)
		}
	}
}
