package mail

import "context"

// Sweep and Checkpoint do now what is due only after days, or after many rows.
func (a *Account) Sweep(ctx context.Context) error      { return a.sweep(ctx) }
func (m *Mailbox) Checkpoint(ctx context.Context) error { return m.checkpoint(ctx) }
