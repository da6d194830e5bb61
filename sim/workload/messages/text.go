package messages

import (
	"fmt"
	"math/rand/v2"
)

// secret is a part of every message, keyword and new mailbox name. No disk may have it.
const secret = "confidential"

const (
	textsPerStep = 4
	textMin      = 200     // bytes
	textStride   = 1 << 12 // more than textMin + textsPerStep * steps
	chunks       = 65      // strides in a message of more than one chunk
)

// drawText returns the k-th text of a step. A text is known by its size, which no other one has. So a view
// tells which texts it has.
func drawText(r *rand.Rand, step, k int) int {
	size := textMin + step*textsPerStep + k
	switch n := r.IntN(400); {
	case n == 0:
		return size + chunks*textStride
	case n < 40:
		return size + textStride // the store keeps it in a block
	}
	return size
}

// content returns the bytes of a text. They are random, so that compression does not hide the secret.
func content(text int) []byte {
	b := make([]byte, text)
	var seed [32]byte
	copy(seed[:], fmt.Sprint(text))
	_, _ = rand.NewChaCha8(seed).Read(b) // it never fails
	copy(b, fmt.Sprintf("Subject: %s %d\r\n\r\n", secret, text))
	return b
}
