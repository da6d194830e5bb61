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

// UseDestinationForTest makes Create and Open use d, whatever the location, until undo is called.
func UseDestinationForTest(d SimulatedDestination) (undo func()) {
	previous := connect
	connect = func(ctx context.Context, o Options, create bool) (*Repository, error) {
		return openRepository(ctx, simulatedBackend{d}, o, create, d.Now)
	}
	return func() { connect = previous }
}
