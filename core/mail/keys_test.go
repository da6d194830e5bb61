package mail

import (
	"bytes"
	"encoding/base64"
	"math/rand/v2"
	"testing"
)

// emptyPool is an rt.Pool that keeps nothing.
type emptyPool struct{}

func (emptyPool) Get() any { return nil }
func (emptyPool) Put(any)  {}

// An incompressible attachment takes about its own size, and not the size of its base64 encoding.
func TestAttachmentsAreCompressed(t *testing.T) {
	attachment := make([]byte, chunkSize/2)
	rand.NewChaCha8([32]byte{}).Read(attachment)
	encoded, coders := base64.StdEncoding.AppendEncode(nil, attachment), coderPool{pool: emptyPool{}}

	stored := coders.compress(encoded)
	if len(stored) > len(attachment)*105/100 {
		t.Errorf("an attachment of %d bytes takes %d", len(attachment), len(stored))
	}
	if got, err := coders.appendDecompressed(nil, stored); err != nil || !bytes.Equal(got, encoded) {
		t.Errorf("the attachment reads back differently: %v", err)
	}
}
