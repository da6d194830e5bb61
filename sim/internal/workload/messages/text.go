package messages

import (
	"fmt"
	"math/rand/v2"
)

// plaintextMarker appears in every message, keyword and new mailbox name. It must never be found on a disk.
const plaintextMarker = "confidential"

const (
	textsPerStep = 4
	textMin      = 200     // bytes
	textStride   = 1 << 12 // more than textMin + textsPerStep * steps
	chunks       = 65      // strides in a message of more than one chunk
)

// drawMessageSize returns the size of a step's k-th message. Sizes are unique, so the sizes in a view identify the
// contents of its messages.
func drawMessageSize(r *rand.Rand, step, k int) int {
	size := textMin + step*textsPerStep + k
	switch n := r.IntN(400); {
	case n == 0:
		return size + chunks*textStride
	case n < 40:
		return size + textStride // large enough to be stored in a block
	}
	return size
}

// messageContent returns the message of the given size. The bytes are random, so that compression cannot hide
// plaintextMarker.
func messageContent(text int) []byte {
	b := make([]byte, text)
	var seed [32]byte
	copy(seed[:], fmt.Sprint(text))
	_, _ = rand.NewChaCha8(seed).Read(b) // it never fails
	copy(b, fmt.Sprintf("Subject: %s %d\r\n%s\r\n", plaintextMarker, text, topicFields(text)))
	return b
}
