// Package imap serves IMAP over the mailboxes of package mail.
package imap
