package repository

import (
	"context"
	"sync"

	"github.com/kopia/kopia/repo/format"
)

// UseCheapKeysForTest makes this process derive each repository's key only once, with Kopia's faster algorithm. Call
// it from TestMain.
func UseCheapKeysForTest() {
	keyDerivation = "pbkdf2-sha256-600000"
	var cache sync.Map
	unlockKeys = func(ctx context.Context, data []byte, passphrase string) (*format.Manager, error) {
		unlock := sync.OnceValues(func() (*format.Manager, error) { return decryptKeys(ctx, data, passphrase) })
		cached, _ := cache.LoadOrStore([2]string{string(data), passphrase}, unlock)
		return cached.(func() (*format.Manager, error))()
	}
}
