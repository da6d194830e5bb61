package mail

import (
	"context"
	"time"
)

// DamageIndex overwrites the index page of a message with bytes that cannot be decrypted.
func (m *Mailbox) DamageIndex(ctx context.Context, uid UID) error {
	return m.bucket.putObject(ctx, indexObjectKey(m.id, uid), make([]byte, 100))
}

// SweepAsOf collects the garbage that is older than a time that lies ahead by the given duration.
func (a *Account) SweepAsOf(ctx context.Context, ahead time.Duration) error {
	defer func(keep time.Duration) { a.config.KeepDeleted = keep }(a.config.KeepDeleted)
	a.config.KeepDeleted = -clockSkewMax - ahead
	return a.CollectGarbage(ctx)
}
