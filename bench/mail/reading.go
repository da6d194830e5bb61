//go:build linux

package mail

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/bench/mail/client"
)

const (
	envelopes   = 50 // of one FETCH
	coldSamples = 3  // each needs a restart
)

// appendAll adds n messages to a mailbox, by several sessions at a time.
func (b *bench) appendAll(mailbox string, n int) error {
	return b.inSessions(n, func(c *client.IMAP, i int) error { return c.Append(mailbox, message(i)) })
}

// inSessions runs n jobs in up to ten sessions of the first user. It prepares measurements.
func (b *bench) inSessions(n int, job func(c *client.IMAP, i int) error) error {
	sessions := min(n, 10)
	return parallel(sessions, func(first int) error {
		c, err := b.login(false, user(0))
		if err != nil {
			return err
		}
		defer c.Close()
		for i := first; err == nil && i < n; i += sessions {
			err = job(c, i)
		}
		return err
	})
}

func (b *bench) appendAndFetch(context.Context) error {
	c, err := b.login(false, user(0), "CREATE small", "CREATE other", "SELECT small")
	if err != nil {
		return err
	}
	defer c.Close()
	if err := b.appendAll("small", coldSamples*envelopes); err != nil {
		return err
	}
	// The last node has not seen these messages, unless it is the first.
	reader, err := b.login(true, user(0), "SELECT small")
	if err != nil {
		return err
	}
	defer reader.Close()
	fetch := func(i int) (time.Duration, error) {
		first := i%coldSamples*envelopes + 1
		command := fmt.Sprintf("FETCH %d:%d (UID FLAGS ENVELOPE)", first, first+envelopes-1)
		return timed(reader, command, "Message number", envelopes)
	}
	appendTo := func(mailbox string) func(int) (time.Duration, error) {
		return func(i int) (time.Duration, error) {
			text, began := message(i), time.Now()
			err := c.Append(mailbox, text)
			return time.Since(began), err
		}
	}
	return errors.Join(
		b.latency(row{"FETCH of 50 envelopes, first time, ms", "5", "110"}, coldSamples, fetch),
		b.latency(row{"FETCH of 50 envelopes, again, ms", "", ""}, b.samples, fetch),
		b.latency(row{"APPEND to the selected mailbox, ms", "10", "330"}, b.samples, appendTo("small")),
		b.latency(row{"APPEND to another mailbox, ms", "10", "330"}, b.samples, appendTo("other")))
}

// fill makes the large mailbox of copies of 100 messages. It copies at most 10,000 at a time.
func (b *bench) fill() error {
	c, err := b.login(false, user(0), "CREATE large")
	if err != nil {
		return err
	}
	defer c.Close()
	have := min(b.messages, 100)
	if err = b.appendAll("large", have); err == nil {
		_, err = c.Do("SELECT large")
	}
	for err == nil && have < b.messages {
		n := min(have, b.messages-have, 10_000)
		_, err = c.Do("COPY 1:%d large", n)
		if have += n; err == nil {
			_, err = c.Do("NOOP")
		}
	}
	if err == nil {
		_, err = c.Do("LOGOUT")
	}
	return err
}

func (b *bench) selectAndStore(ctx context.Context) error {
	if err := b.fill(); err != nil {
		return err
	}
	name, exists := fmt.Sprintf("SELECT of %d messages", b.messages), fmt.Sprintf("* %d EXISTS", b.messages)
	selectLarge := func(c *client.IMAP) (time.Duration, error) { return timed(c, "SELECT large", exists, 1) }
	if err := b.cold(ctx, row{name + ", cold, ms", "50", "500"}, selectLarge); err != nil {
		return err
	}
	c, err := b.login(false, user(0), "SELECT large")
	if err != nil {
		return err
	}
	defer c.Close()
	warm := func(int) (time.Duration, error) { return b.inNewSession(selectLarge) }
	if err := b.latency(row{name + ", warm, ms", "2", "110"}, b.samples, warm); err != nil {
		return err
	}
	return b.store(c, b.messages/10)
}

// store sets and clears a flag of n messages in turn, and checks that they have it.
func (b *bench) store(c *client.IMAP, n int) error {
	r := row{fmt.Sprintf("STORE on %d messages, ms", n), "5", "110"}
	err := b.latency(r, b.samples|1, func(i int) (time.Duration, error) {
		began := time.Now()
		_, err := c.Do(`STORE 1:%d %cFLAGS.SILENT (\Flagged)`, n, "+-"[i%2])
		return time.Since(began), err
	})
	if err == nil {
		_, err = timed(c, fmt.Sprintf("FETCH 1:%d FLAGS", n+1), `\Flagged`, n)
	}
	return err
}

func (b *bench) list(ctx context.Context) error {
	creates := make([]string, b.mailboxes)
	for i := range creates {
		creates[i] = fmt.Sprint("CREATE list/", i)
	}
	c, err := b.login(false, user(0), creates...)
	if err != nil {
		return err
	}
	err = b.inSessions(b.mailboxes, func(c *client.IMAP, i int) error {
		return c.Append(fmt.Sprint("list/", i), message(i))
	})
	if err := errors.Join(err, c.Close()); err != nil {
		return err
	}
	name := fmt.Sprintf("LIST with STATUS of %d mailboxes", b.mailboxes)
	list := func(c *client.IMAP) (time.Duration, error) {
		const command = `LIST "" "list/*" RETURN (STATUS (MESSAGES UNSEEN UIDNEXT))`
		return timed(c, command, "MESSAGES 1", b.mailboxes)
	}
	if err := b.cold(ctx, row{name + ", cold, ms", "20", "250"}, list); err != nil {
		return err
	}
	if c, err = b.login(false, user(0)); err != nil {
		return err
	}
	defer c.Close()
	return b.latency(row{name + ", warm, ms", "20", "250"}, b.samples,
		func(int) (time.Duration, error) { return list(c) })
}

// inNewSession measures the first command after a login.
func (b *bench) inNewSession(command func(*client.IMAP) (time.Duration, error)) (time.Duration, error) {
	c, err := b.login(false, user(0))
	if err != nil {
		return 0, err
	}
	defer c.Close()
	return command(c)
}

// cold adds the row of a command at a node that was just restarted.
func (b *bench) cold(ctx context.Context, r row, command func(*client.IMAP) (time.Duration, error)) error {
	return b.latency(r, coldSamples, func(int) (time.Duration, error) {
		if err := b.forget(ctx); err != nil {
			return 0, err
		}
		return b.inNewSession(command)
	})
}
