package cluster

import (
	"crypto/rand"
	"encoding/hex"
	"os"
	"slices"
)

// Entries for Options.Env that hide instructions of the processor from Go's standard library and from golang.org/x.
// Libraries that have their own detection, such as those for BLAKE3 and CRC-64, keep using them.
const (
	// WithoutAESInstructions works on amd64 and arm64.
	WithoutAESInstructions = "GODEBUG=cpu.aes=off"
	// CheapProcessor makes an amd64 processor resemble a Celeron J1900, which has neither AES nor AVX.
	CheapProcessor = WithoutAESInstructions + ",cpu.avx=off,cpu.avx2=off,cpu.avx512f=off"
)

// WithEncryption writes a new master key to keyFile, and returns options whose nodes use it for encryption at rest.
func (o Options) WithEncryption(keyFile string) (Options, error) {
	key := make([]byte, 32)
	rand.Read(key)
	o.Env = append(slices.Clip(o.Env), "GRANARY_ENCRYPTION_KEY_FILE="+keyFile)
	return o, os.WriteFile(keyFile, []byte(hex.EncodeToString(key)+"\n"), 0o600)
}
