package mail

import "context"

// Checkpoint does now what is due only after many rows.
func (m *Mailbox) Checkpoint(ctx context.Context) error { return m.writeCheckpoint(ctx) }

// Sweep does now what is due once a day.
func (a *Account) Sweep(ctx context.Context) error { return a.CollectGarbage(ctx) }

// ReplaceKey gives the user another public key, as whoever controls a node can.
func (a *Account) ReplaceKey(ctx context.Context) error {
	return a.updateProfile(ctx, func(p *profile) (err error) {
		p.Public, err = a.config.Vault.PublicKey(make([]byte, keySize))
		return err
	})
}

// EmptyBucket deletes the objects and K2V items of a bucket.
func (s *Store) EmptyBucket(ctx context.Context, name string) error {
	return s.userByBucket(name).emptyBucket(ctx)
}

// RaiseFormat gives the account a format that this build does not support, as a later version would.
func (a *Account) RaiseFormat(ctx context.Context) error {
	return a.updateProfile(ctx, func(p *profile) error { p.Format = formatMax + 1; return nil })
}

// CheckpointedRows returns the number of rows that the loaded checkpoint lists.
func (m *Mailbox) CheckpointedRows() int { return len(m.base.Folded) }

// LeaveAliasBehind stores an alias as an interrupted removal by version 0.2 left it.
func (s *Store) LeaveAliasBehind(ctx context.Context, alias string) error {
	return s.directory.addAddress(ctx, alias, addressEntry{Bucket: "mail-gone", Alias: true, Removing: true})
}

// PurgeMailboxes purges the deleted mailboxes as if their retention had ended, but collects no garbage.
func (a *Account) PurgeMailboxes(ctx context.Context) error {
	return a.purgeMailboxes(ctx, func(deletedMailbox) bool { return true })
}

// FinishMove performs the second step of a move, which removes the messages from their source.
func (m *Mailbox) FinishMove(ctx context.Context, uids UIDSet) (*View, error) {
	return m.removeMessages(ctx, uids, RemoveFlags)
}

// ExpungedRecords returns the number of expunged messages that the view still lists.
func (v *View) ExpungedRecords() int { return v.expunged.Len() }
