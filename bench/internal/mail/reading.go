//go:build linux

package mail

import (
	"context"
	"errors"
	"fmt"
	"time"

	"granary/bench/internal/mail/internal/client"
	"granary/bench/parallel"
)

const (
	envelopesPerFetch = 50 // envelopes per FETCH
	coldSamples       = 3  // few, because each requires a restart
)

// appendMessages adds n messages to a mailbox, by several sessions at a time.
func (b *benchmark) appendMessages(mailbox string, n int) error {
	return b.runInSessions(n, func(c *client.IMAP, i int) error { return c.Append(mailbox, generateMessage(i)) })
}

// runInSessions runs n jobs in up to ten concurrent sessions of the first user, to set up a measurement.
func (b *benchmark) runInSessions(n int, job func(c *client.IMAP, i int) error) error {
	sessions := min(n, 10)
	return parallel.All(sessions, func(first int) error {
		c, err := b.login(false, userAddress(0))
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

func (b *benchmark) measureAppendAndFetch(context.Context) error {
	c, err := b.login(false, userAddress(0), "CREATE small", "CREATE other", "SELECT small")
	if err != nil {
		return err
	}
	defer c.Close()
	if err := b.appendMessages("small", coldSamples*envelopesPerFetch); err != nil {
		return err
	}
	// In a multi-node setup, the last node has not yet seen these messages.
	reader, err := b.login(true, userAddress(0), "SELECT small")
	if err != nil {
		return err
	}
	defer reader.Close()
	fetch := func(i int) (time.Duration, error) {
		first := i%coldSamples*envelopesPerFetch + 1
		command := fmt.Sprintf("FETCH %d:%d (UID FLAGS ENVELOPE)", first, first+envelopesPerFetch-1)
		return timeCommand(reader, command, "Message number", envelopesPerFetch)
	}
	appendTo := func(mailbox string) func(int) (time.Duration, error) {
		return func(i int) (time.Duration, error) {
			text, began := generateMessage(i), time.Now()
			err := c.Append(mailbox, text)
			return time.Since(began), err
		}
	}
	return errors.Join(
		b.measureLatency(metric{"FETCH of 50 envelopes, first time, ms", "5", "110"}, coldSamples, fetch),
		b.measureLatency(metric{"FETCH of 50 envelopes, again, ms", "", ""}, b.samples, fetch),
		b.measureLatency(metric{"APPEND to the selected mailbox, ms", "10", "330"}, b.samples, appendTo("small")),
		b.measureLatency(metric{"APPEND to another mailbox, ms", "10", "330"}, b.samples, appendTo("other")))
}

// fillLargeMailbox builds the large mailbox from copies of 100 messages, copying at most 10,000 at a time.
func (b *benchmark) fillLargeMailbox() error {
	c, err := b.login(false, userAddress(0), "CREATE large")
	if err != nil {
		return err
	}
	defer c.Close()
	have := min(b.messages, 100)
	if err = b.appendMessages("large", have); err == nil {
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

func (b *benchmark) measureSelectAndStore(ctx context.Context) error {
	if err := b.fillLargeMailbox(); err != nil {
		return err
	}
	name, exists := fmt.Sprintf("SELECT of %d messages", b.messages), fmt.Sprintf("* %d EXISTS", b.messages)
	selectLarge := func(c *client.IMAP) (time.Duration, error) { return timeCommand(c, "SELECT large", exists, 1) }
	if err := b.measureAfterRestart(ctx, metric{name + ", cold, ms", "50", "500"}, selectLarge); err != nil {
		return err
	}
	c, err := b.login(false, userAddress(0), "SELECT large")
	if err != nil {
		return err
	}
	defer c.Close()
	warm := func(int) (time.Duration, error) { return b.timeInNewSession(selectLarge) }
	if err := b.measureLatency(metric{name + ", warm, ms", "2", "110"}, b.samples, warm); err != nil {
		return err
	}
	return b.measureStore(c, b.messages/10)
}

// measureStore alternately sets and clears a flag on n messages, and finally checks that the flag is set.
func (b *benchmark) measureStore(c *client.IMAP, n int) error {
	r := metric{fmt.Sprintf("STORE on %d messages, ms", n), "5", "110"}
	err := b.measureLatency(r, b.samples|1, func(i int) (time.Duration, error) {
		began := time.Now()
		_, err := c.Do(`STORE 1:%d %cFLAGS.SILENT (\Flagged)`, n, "+-"[i%2])
		return time.Since(began), err
	})
	if err == nil {
		_, err = timeCommand(c, fmt.Sprintf("FETCH 1:%d FLAGS", n+1), `\Flagged`, n)
	}
	return err
}

func (b *benchmark) measureList(ctx context.Context) error {
	creates := make([]string, b.mailboxes)
	for i := range creates {
		creates[i] = fmt.Sprint("CREATE list/", i)
	}
	c, err := b.login(false, userAddress(0), creates...)
	if err != nil {
		return err
	}
	err = b.runInSessions(b.mailboxes, func(c *client.IMAP, i int) error {
		return c.Append(fmt.Sprint("list/", i), generateMessage(i))
	})
	if err := errors.Join(err, c.Close()); err != nil {
		return err
	}
	name := fmt.Sprintf("LIST with STATUS of %d mailboxes", b.mailboxes)
	list := func(c *client.IMAP) (time.Duration, error) {
		const command = `LIST "" "list/*" RETURN (STATUS (MESSAGES UNSEEN UIDNEXT))`
		return timeCommand(c, command, "MESSAGES 1", b.mailboxes)
	}
	if err := b.measureAfterRestart(ctx, metric{name + ", cold, ms", "20", "250"}, list); err != nil {
		return err
	}
	if c, err = b.login(false, userAddress(0)); err != nil {
		return err
	}
	defer c.Close()
	return b.measureLatency(metric{name + ", warm, ms", "20", "250"}, b.samples,
		func(int) (time.Duration, error) { return list(c) })
}

// timeInNewSession measures the first command after a login.
func (b *benchmark) timeInNewSession(command func(*client.IMAP) (time.Duration, error)) (time.Duration, error) {
	c, err := b.login(false, userAddress(0))
	if err != nil {
		return 0, err
	}
	defer c.Close()
	return command(c)
}

// measureAfterRestart records the latency of a command on a freshly restarted node.
func (b *benchmark) measureAfterRestart(ctx context.Context, r metric, command func(*client.IMAP) (time.Duration,
	error)) error {
	return b.measureLatency(r, coldSamples, func(int) (time.Duration, error) {
		if err := b.dropCaches(ctx); err != nil {
			return 0, err
		}
		return b.timeInNewSession(command)
	})
}
