package world

import (
	"crypto/sha256"
	"slices"
)

// FastKDF is the password.KDF of simulated nodes. It ignores the cost parameters.
func FastKDF(password, salt []byte, _, _ uint32, _ uint8, keyBytes uint32) []byte {
	sum := sha256.Sum256(slices.Concat(salt, password))
	return sum[:keyBytes]
}
