package s3_test

import (
	"context"
	"io"
	"strings"
	"testing"
)

// zeros is an endless document.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

// TestDocumentMemory checks that a large document is rejected while the memory budget is exhausted, and that
// requests release their memory.
func TestDocumentMemory(t *testing.T) {
	w := newWorld(t)
	large := ask{
		method: "POST",
		target: "/bucket?delete",
		body:   "<Delete>" + strings.Repeat("<Object><Key>a</Key></Object>", 1000) + "</Delete>",
	}
	others := w.config.Documents.NewBodyReader(context.Background(), zeros{})
	most, _ := io.Copy(io.Discard, others)
	w.refused(503, "SlowDown", large)
	others.Release()
	if resp := w.do(large); resp.StatusCode != 200 {
		t.Errorf("with free memory: %d %s", resp.StatusCode, text(resp))
	}
	if again, _ := io.Copy(io.Discard, w.config.Documents.NewBodyReader(context.Background(),
		zeros{})); again != most {
		t.Errorf("%d bytes are free after the requests, %d before", again, most)
	}
}
