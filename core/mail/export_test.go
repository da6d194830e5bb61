package mail

import "context"

// Checkpoint does now what is due only after many rows.
func (m *Mailbox) Checkpoint(ctx context.Context) error { return m.checkpoint(ctx) }
