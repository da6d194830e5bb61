package encryption

import (
	"runtime"

	"golang.org/x/sys/cpu"

	"granary/core/lib/aead"
)

// FastestCipher returns the cipher that suits this processor. Without instructions for AES and for the multiplication
// of GCM, as on a Raspberry Pi 4, Go's AES-GCM takes about five times as long as ChaCha20-Poly1305.
// GODEBUG=cpu.aes=off makes any processor count as such.
//
// Source: the conditions under which crypto/internal/fips140/aes/gcm uses its assembly.
func FastestCipher() aead.Cipher {
	var hasInstructions bool
	switch runtime.GOARCH {
	case "amd64":
		hasInstructions = cpu.X86.HasAES && cpu.X86.HasPCLMULQDQ && cpu.X86.HasSSE41 && cpu.X86.HasSSSE3
	case "arm64":
		hasInstructions = cpu.ARM64.HasAES && cpu.ARM64.HasPMULL
	}
	if hasInstructions {
		return aead.AESGCM
	}
	return aead.ChaCha20Poly1305
}
